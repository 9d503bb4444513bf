/** The flags of `skein daemon` that do something else than run it. They have no variables. */
import type { Flag } from '../parser/command.ts'

export const ACTION_FLAGS: readonly Flag[] = Object.entries({
  install:
    'Install and start the daemon as a systemd service, save the other options in ' +
    '/etc/default/skein, then exit',
  force: 'With --install, replace the executable of the Debian package',
  'hardware-watchdog':
    'With --install, have systemd use the hardware watchdog, which resets a machine that hangs',
  uninstall:
    'Stop and remove the systemd service, then exit. Containers keep running and the data is ' +
    'kept, unless you add --purge, which also deletes the settings and the executable',
  purge: 'Stop the daemon for --data-dir, remove its tasks, interfaces and data, then exit',
  'stop-tasks':
    'Stop the containers of --data-dir because the machine is shutting down, then exit. The ' +
    'systemd service does this by itself',
  'print-launcher':
    'Print the script through which another supervisor must start the daemon, so that a failed ' +
    'upgrade is rolled back, then exit',
}).map(([name, help]) => ({ name, kind: 'boolean', help }))
