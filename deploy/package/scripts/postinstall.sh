#!/bin/sh
# dpkg passes "configure" and the old version, also if that was removed without a purge; rpm passes the number of versions that
# are installed now.
set -e
etc=$DPKG_ROOT/etc/kafkasync
[ -d "$etc" ] || install -d -m 0755 "$etc"
[ -e "$etc/environment" ] || install -m 0600 "$DPKG_ROOT/usr/share/kafkasync/environment" "$etc/environment" # see nfpm.yaml
case "$1:$2" in
configure: | 1:)
	[ -e "$etc/kafkasync.yaml" ] || echo "kafkasync: the next command is kafkasync init -c /etc/kafkasync/kafkasync.yaml"
	;;
esac
[ -d "$DPKG_ROOT/run/systemd/system" ] || exit 0
systemctl daemon-reload
case "$1:$2" in
configure:?* | 2:*) systemctl try-restart kafkasync.service kafkasync-stores.service || : ;;
esac
