/** A machine that is managed over SSH: what runs on it, and a client for its daemon. */
import { posix } from 'node:path'
import { ApiClient, ApiError, ConnectionError } from '../../client/connection.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import { shellWord } from '../../base/wording.ts'
import { SETTINGS_PATH } from '../../setup/install/paths.ts'
import { parseSettings, type Settings } from '../../setup/install/settings-file.ts'
import { LAUNCHED_VARIABLE } from '../../host/launch-variables.ts'
import { CommandError, type CommandContext } from '../../cli/parser/command.ts'
import { effectiveOptions, unitSettings, type DaemonInvocation } from './daemon-settings.ts'
import type { Architecture } from './executables.ts'
import type { KnownMachine } from '../../cli/client/machine-list.ts'
import type { Reporter } from './progress.ts'
import { RemoteShell } from './remote-shell.ts'
import { SOCKET_PATH_DEFAULT } from '../../base/socket-paths.ts'
import type { InfoJson } from '../../api/system/info-json.ts'

const ARCHITECTURES: Readonly<Record<string, Architecture>> = {
  'Linux x86_64 64': 'x64',
  'Linux aarch64 64': 'arm64',
}

/** Prints `KEY VALUE` lines. Keys may repeat. */
const INSPECT = `echo "platform $(uname -sm) $(getconf LONG_BIT 2>/dev/null || echo 64)"
[ -d /run/systemd/system ] || exit 0
echo 'systemd yes'
! skein --version >/dev/null 2>&1 || echo 'command skein'
! systemctl cat skein.service >/dev/null 2>&1 || echo 'unit yes'
sed -n 's/^ *SKEIN_/setting &/p' ${SETTINGS_PATH} 2>/dev/null || :
pid=$(systemctl show --property MainPID --value skein.service)
if [ -d "/proc/$pid" ]; then
  tr '\\0' '\\n' <"/proc/$pid/cmdline" | sed 's/^/word /'
  tr '\\0' '\\n' <"/proc/$pid/environ" | sed -n 's/^SKEIN_/variable &/p'
elif timeout 5 skein -H ${SOCKET_PATH_DEFAULT} version >/dev/null 2>&1; then
  echo 'unsupervised yes'
fi`

/** The installation and the daemon of a machine. */
export interface MachineState {
  readonly architecture: Architecture
  readonly hasUnit: boolean
  /** Whether the daemon was started by the launcher, which upgrades over the mesh require. */
  readonly hasLauncher: boolean
  /** The daemon's flags that a new unit file must keep. */
  readonly unitSettings: readonly string[]
  readonly socketPath: string
  readonly dataDirectory: string
  /** The shell command for the machine's own Skein, and the same with `-H` for its daemon. */
  readonly program: string
  readonly cli: string
  readonly api: SwarmApi
  /** Undefined if the daemon does not answer. */
  readonly info: InfoJson | undefined
}

export class Machine implements Disposable {
  readonly shell: RemoteShell
  readonly reporter: Reporter
  readonly #command: string

  private constructor(shell: RemoteShell, reporter: Reporter, command: string) {
    this.shell = shell
    this.reporter = reporter
    this.#command = command
  }

  /** Logs in, which may prompt the user. @throws CommandError */
  static async connect(
    context: CommandContext,
    host: string,
    reporter: Reporter,
  ): Promise<Machine> {
    return new Machine(await RemoteShell.open(context, host), reporter, context.client.command)
  }

  /** @throws CommandError if Skein cannot be managed on this machine */
  async inspect(): Promise<MachineState> {
    const lines = (await this.shell.run('inspect the machine', INSPECT)).split('\n')
    const values = (key: string): string[] =>
      lines.filter((line) => line.startsWith(`${key} `)).map((line) => line.slice(key.length + 1))
    const architecture = supportedArchitecture(values)
    const commandLine = values('word')
    const daemonAt = commandLine.indexOf('daemon')
    const saved = parseSettings(values('setting').join('\n'))
    const variables = values('variable').map((text) => text.split(/=(.*)/, 2))
    const invocation: DaemonInvocation = {
      flags: daemonAt === -1 ? [] : commandLine.slice(daemonAt + 1),
      variables: daemonAt === -1 ? saved : (Object.fromEntries(variables) as Settings),
    }
    const { socketPath, dataDirectory } = effectiveOptions(invocation)
    // A checkout has no command on the PATH, but the program that runs the daemon is also its CLI.
    const hasCommand = values('command').length > 0 || daemonAt === -1
    const program = hasCommand ? 'skein' : commandLine.slice(0, daemonAt).map(shellWord).join(' ')
    const cli = `${program} -H ${shellWord(`unix://${socketPath}`)}`
    const hasLauncher = Object.hasOwn(invocation.variables, LAUNCHED_VARIABLE)
    const socket = await this.shell.forward(`exec ${cli} system dial-stdio`)
    const api = new SwarmApi(new ApiClient(this.shell.host, this.#command, socket.socketPath))
    return {
      architecture,
      hasUnit: values('unit').length > 0,
      hasLauncher,
      unitSettings: hasLauncher ? invocation.flags : unitSettings(invocation, Object.keys(saved)),
      socketPath,
      dataDirectory,
      program,
      cli,
      api,
      info: commandLine.length === 0 ? undefined : await unlessUnavailable(api.info()),
    }
  }

  /** Returns the address for a context that connects to this machine's daemon. */
  contextHost({ socketPath }: MachineState): string {
    // A relative path would become part of the host name.
    const path = posix.resolve('/', socketPath)
    return this.shell.host + (path === SOCKET_PATH_DEFAULT ? '' : encodeURI(path))
  }

  /** Returns the addresses for the list of machines. */
  addresses(state: MachineState): Pick<KnownMachine, 'host' | 'daemonHost'> {
    const { host } = this.shell
    const daemonHost = this.contextHost(state)
    return daemonHost === host ? { host } : { host, daemonHost }
  }

  [Symbol.dispose](): void {
    this.shell[Symbol.dispose]()
  }
}

/** Resolves to undefined if the daemon is down, or cannot answer at the moment. */
export async function unlessUnavailable<T>(response: Promise<T>): Promise<T | undefined> {
  try {
    return await response
  } catch (error) {
    if (error instanceof ConnectionError) return undefined
    if (error instanceof ApiError && error.status === 503) return undefined
    throw error
  }
}

function supportedArchitecture(values: (key: string) => readonly string[]): Architecture {
  const [platform = ''] = values('platform')
  const architecture = ARCHITECTURES[platform]
  if (architecture === undefined) {
    throw new CommandError(
      `the machine runs ${platform.replace(/ (\d+)$/, ' ($1-bit)')}, but Skein needs 64-bit Linux on x86-64 or arm64`,
    )
  }
  if (values('systemd').length === 0) {
    throw new CommandError(
      'the machine does not run systemd; install Skein by hand, and start "skein daemon" at boot',
    )
  }
  if (values('unsupervised').length > 0) {
    throw new CommandError(
      'the daemon on this machine does not run as skein.service. Put its options in ' +
        '/etc/default/skein, stop it (its containers keep running), and run this command again.',
    )
  }
  return architecture
}
