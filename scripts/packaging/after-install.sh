# A package must not change /usr/local, where `ovl install` copies the program.
unit=/etc/systemd/system/ovl.service
if [ -s $unit ] && ! grep -q '^ExecStart=/usr/bin/ovl ' $unit; then
  echo "ovl: $unit runs another copy of ovl, which this package does not upgrade" >&2
  echo "hint: /usr/bin/ovl install switches the service to the package; workloads and traffic continue" >&2
fi

if [ -d /run/systemd/system ]; then
  systemctl --system daemon-reload || true
  if systemctl --quiet is-active systemd-udevd.service; then udevadm control --reload || true; fi
  if systemctl --quiet is-active systemd-networkd.service; then networkctl reload || true; fi
  if systemctl --quiet is-active NetworkManager.service; then systemctl --quiet reload NetworkManager.service || true; fi
fi
