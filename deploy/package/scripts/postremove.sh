#!/bin/sh
# dpkg passes "remove", and "purge" when nothing is to be left; rpm passes the number of versions that stay. In an upgrade
# there is nothing to do. The config file stays: the package did not write it.
set -e
case "$1" in
remove | purge | 0) ;;
*) exit 0 ;;
esac
if [ "$1" = purge ]; then
	rm -f "$DPKG_ROOT/etc/kafkasync/environment"
	rmdir "$DPKG_ROOT/etc/kafkasync" 2>/dev/null || :
	# If a disk is mounted there, it is emptied, but the directory stays. That must not fail the purge.
	rm -rf "$DPKG_ROOT/var/lib/kafkasync" "$DPKG_ROOT/var/lib/private/kafkasync" || :
fi
if [ -d "$DPKG_ROOT/run/systemd/system" ]; then
	systemctl daemon-reload
fi
