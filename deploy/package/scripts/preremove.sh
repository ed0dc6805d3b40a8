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
		  If no other node reads them: SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name LIKE 'kafkasync\_%';
	EOF
fi
