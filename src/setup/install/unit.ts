/** The systemd unit and the groups, which `skein daemon --install` and the Debian package share. */
import { DAEMON_UNIT } from '../../host/unit-names.ts'
import { DAEMON_LABEL } from '../../runtime/oci/security/selinux-policy.ts'
import { DATA_DIRECTORY_DEFAULT } from '../daemon-options.ts'
import { SETTINGS_PATH } from './paths.ts'

export const UNIT_NAME = DAEMON_UNIT

/** The groups that control access to the API. See docs/reference/access.md. */
export const GROUPS = ['skein', 'skein-readers'] as const

/** Starts the first line of the unit, and distinguishes it from one that was written by hand. */
export const UNIT_MARKER = '# Written by Skein.'

const DOCKER_SOCKET_LINE = 'Environment=SKEIN_DOCKER_SOCKET=on'

/**
 * Keeps the daemon's code in memory. A unit's protection is limited to that of its slice, and
 * `system.slice` has none. The root slice would do, but `isServiceUnit` in 0.4.0 needs a named one.
 */
const MEMORY_PROTECTION = 'MemoryLow=128M'
const DAEMON_SLICE = 'skeind.slice'

interface UnitOptions {
  readonly launcher: string
  readonly executable: string
  readonly dataDirectory?: string
  /** The daemon's PATH, if systemd's default does not lead to the right Node. */
  readonly searchPath?: string | undefined
}

/**
 * Tasks run in their own units, and `KillMode=process` lets the daemon's other child processes
 * outlive it. The unit does not wait for the network to be online, because a disconnected machine
 * must still run its tasks. `After=` has no effect if containerd is not being started. There is no
 * limit on restarts, because a rollback takes one more start. systemd ignores `SELinuxContext=`
 * unless the module in `selinux-module.ts` is installed. Some distributions' default stop timeout
 * is shorter than a takeover by a standby.
 */
export function systemdUnit(options: UnitOptions): string {
  const { launcher, dataDirectory = DATA_DIRECTORY_DEFAULT, searchPath } = options
  const executable = quoteArgument(options.executable)
  const path = searchPath === undefined ? '' : `Environment=${quote(`PATH=${searchPath}`)}\n`
  return `${UNIT_MARKER} Set options in ${SETTINGS_PATH}, and change the unit with "systemctl edit skein".
[Unit]
Description=Skein container orchestrator
Documentation=man:skein(1)
After=network.target containerd.service
RequiresMountsFor=${quote(dataDirectory)}
StartLimitIntervalSec=0

[Service]
Type=notify
NotifyAccess=all
${path}${DOCKER_SOCKET_LINE}
EnvironmentFile=-${SETTINGS_PATH}
ExecStartPre=-+systemctl set-property --runtime ${DAEMON_SLICE} ${MEMORY_PROTECTION}
ExecStart=${launcher} ${executable} daemon
ExecStopPost=-${launcher} --exited ${executable}
KillMode=process
Restart=always
RestartSec=2
TimeoutStartSec=5min
TimeoutStopSec=2min
LimitNOFILE=1048576
OOMScoreAdjust=-500
Slice=${DAEMON_SLICE}
${MEMORY_PROTECTION}
SELinuxContext=-${DAEMON_LABEL}

[Install]
WantedBy=multi-user.target
`
}

/** See systemd.syntax(7) for the quotes, and systemd.unit(5) for the percent sign. */
export function quote(word: string): string {
  return /^[\w/.:=@+-]+$/.test(word) ? word : JSON.stringify(word).replaceAll('%', '%%')
}

/** Quotes a word of a command line, in which systemd would also expand variables. */
export function quoteArgument(word: string): string {
  return quote(word).replaceAll('$', '$$$$')
}

/** Returns a line of an existing unit that gives the daemon options, which would be lost. */
export function findOptionsLine(unit: string): string | undefined {
  return unitLines(unit).find((line) => {
    if (line.startsWith('ExecStart=')) return !line.endsWith(' daemon')
    if (line.startsWith('EnvironmentFile=')) return !line.endsWith(SETTINGS_PATH)
    if (!line.startsWith('Environment=')) return false
    return line !== DOCKER_SOCKET_LINE && !/^Environment="?PATH=/.test(line)
  })
}

/** Returns the program whose daemon the unit starts, unless its path needs quotes. */
export function executableOf(unit: string): string | undefined {
  const command = unitLines(unit).find((line) => line.startsWith('ExecStart=')) ?? ''
  return /[= ](\/[^\s"]+) daemon$/.exec(command)?.[1]
}

function unitLines(unit: string): string[] {
  return unit.split('\n').map((line) => line.trim().replace(/\s*=\s*/, '='))
}
