#!/bin/sh
# dpkg passes "remove" or "upgrade"; rpm passes the number of versions that stay.
set -e
case "$1" in
remove | 0) ;;
*) exit 0 ;;
esac
if [ -d "$DPKG_ROOT/run/systemd/system" ]; then
	systemctl disable --now kafkasync.service kafkasync-stores.service || :
fi
if grep -qs 'postgres:' "$DPKG_ROOT/etc/kafkasync/kafkasync.yaml"; then
	cat <<-'EOF'
		kafkasync: its replication slots stay on Postgres, and each retains WAL until the disk is full.
		  To list the slots of a database: SELECT slot_name, active FROM pg_replication_slots WHERE database = current_database();
		  Other nodes or installations may need them. Before you drop one, read
		  https://github.com/kafkasync/kafkasync/blob/main/deploy/README.md#uninstall
	EOF
fi
echo "kafkasync: the units are now disabled, and stay so if you install the package again."
