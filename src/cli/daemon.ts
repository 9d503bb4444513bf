/**
 * `skein daemon` builds the daemon options from flags and SKEIN_* environment variables (flags take
 * precedence), then starts the node. The node's modules are imported only at that point, to keep
 * the client small.
 */
import { flushCompileCache } from 'node:module'
import { isIP } from 'node:net'
import { join } from 'node:path'
import { requireDaemonBuild, requireDaemonPlatform } from '../host/requirements/linux.ts'
import { parseNodeResources, type GenericResource } from '../store/specs/generic-resources.ts'
import type { Arguments } from './parser/arguments.ts'
import { invalidFlag, type Command, type Flag } from './parser/command.ts'
import {
  BALANCERS,
  DATA_DIRECTORY_DEFAULT,
  ISOLATION_LEVELS,
  LISTEN_ADDRESS_DEFAULT,
  LOG_LEVELS,
  REGISTRY_LISTEN_DEFAULT,
  SOCKET_NAME,
  type DaemonOptions,
} from '../setup/daemon-options.ts'
import { noteFailedStart } from '../setup/trials/failed-trial.ts'
import { defaultDataDirectory } from './default-paths.ts'
import { ADDRESS_POOL_RULE, parseAddressPools } from './flags/address-pools.ts'
import { ACTION_FLAGS } from './flags/daemon-actions.ts'
import { PORT_MAX, isOff, oneOf, parseBoolean } from './flags/daemon-values.ts'
import { DISCOVERY_FLAGS } from './flags/discovery-flags.ts'
import { parseImageRate } from './flags/image-rate.ts'
import { METRICS_FLAGS, parseMetricsPort } from './flags/metrics-flags.ts'
import { RUNTIME_FLAGS, runtimeOptions } from './flags/runtime-flags.ts'
import { SettingReader } from './flags/setting-reader.ts'
import { UI_FLAGS, parseUiPort } from './flags/ui-flags.ts'
import { UNLOCK_FLAGS, parseUnlockTpm } from './flags/unlock-flags.ts'
import { SOCKET_PATH_DEFAULT } from '../base/socket-paths.ts'

/** Maximum length of a DNS name (RFC 1035, 2.3.4). */
const HOST_NAME_CHARACTERS_MAX = 253

/** The flags that are options of the daemon. Each also has an environment variable. */
export const OPTION_FLAGS: readonly Flag[] = [
  {
    name: 'data-dir',
    kind: 'string',
    help:
      `Root directory of persistent state (default ${DATA_DIRECTORY_DEFAULT}, or ` +
      '~/.local/share/skein for users who cannot write there)',
  },
  {
    name: 'listen-addr',
    kind: 'string',
    value: 'node-addr',
    help: `Address to listen on for other nodes (default ${LISTEN_ADDRESS_DEFAULT})`,
  },
  {
    name: 'advertise-addr',
    kind: 'string',
    help: 'Address advertised to other nodes (default: derived from --listen-addr)',
  },
  ...DISCOVERY_FLAGS,
  {
    name: 'hostname',
    kind: 'string',
    help: "Name of the node in the swarm (default: the machine's host name)",
  },
  {
    name: 'socket',
    kind: 'string',
    help:
      `Unix socket to serve the API on (default ${SOCKET_PATH_DEFAULT} for root with the default data ` +
      'directory, otherwise <data-dir>/skein.sock)',
  },
  {
    name: 'docker-socket',
    kind: 'string',
    help:
      'Also serve the API at /var/run/docker.sock unless Docker is installed ("on", "off") ' +
      '(default "off"; "on" in the systemd service)',
  },
  {
    name: 'log-level',
    kind: 'string',
    help: `Logging level: ${LOG_LEVELS.join(', ')} (default info)`,
  },
  {
    name: 'log-format',
    kind: 'string',
    help: 'Logging format: text or json (default text on a terminal, otherwise json)',
  },
  {
    name: 'balancer',
    kind: 'string',
    help:
      'Load balancer: auto, ipvs, nftables or userspace. Falls back to the next one if unavailable ' +
      '(default auto, which picks the first available)',
  },
  {
    name: 'default-address-pool',
    kind: 'list',
    value: 'pool',
    help:
      'Address pool for the subnets of node-local networks, such as base=10.10.0.0/16,size=24 ' +
      'or base=fd00:10::/48,size=64',
  },
  {
    name: 'isolation',
    kind: 'string',
    help:
      'Minimum isolation level for tasks: container, chroot (separate filesystem, shared ' +
      'processes and network) or copy (like chroot, but copies the image, for hosts that ' +
      'cannot mount filesystems, such as inside a container) (default container)',
  },
  ...RUNTIME_FLAGS,
  {
    name: 'no-new-privileges',
    kind: 'boolean',
    help:
      'Prevent container processes from gaining new privileges, for example through setuid, unless ' +
      'their service allows it',
  },
  {
    name: 'node-generic-resource',
    kind: 'list',
    value: 'kind=value',
    help:
      'Advertise a user-defined resource that services can reserve, either as a count (radio=2) ' +
      'or by name, repeating the flag for each unit (gpu=UUID1)',
  },
  ...UNLOCK_FLAGS,
  {
    name: 'insecure-registry',
    kind: 'list',
    value: 'host',
    help: 'Allow plain HTTP and unverified certificates for a registry (host, host:port or CIDR)',
  },
  {
    name: 'registry-mirror',
    kind: 'list',
    value: 'url',
    help: 'Registry mirror to try before Docker Hub, including for service images',
  },
  {
    name: 'offline',
    kind: 'boolean',
    help: 'Never contact a registry or mirror except for an explicit pull, push or login',
  },
  {
    name: 'registry-listen',
    kind: 'string',
    value: 'address',
    help:
      'Loopback address and port of the built-in registry, which docker, skopeo and other tools can ' +
      `push to and pull from, or "off" (default ${REGISTRY_LISTEN_DEFAULT})`,
  },
  {
    name: 'image-rate',
    kind: 'list',
    value: '[network=]rate',
    help:
      'Bandwidth limit for image transfers on each link, in bytes (500k, 1.5MB/s) or bits (800kbit) per ' +
      'second, or "unlimited". Use 10.0.0.0/8=500k to limit links to one network, or registry=2M to ' +
      'limit registries; the most specific rule applies',
  },
  ...METRICS_FLAGS,
  ...UI_FLAGS,
  {
    name: 'stats-history',
    kind: 'string',
    help:
      'Keep 24 hours of resource usage in memory for "skein stats" ("on", "off") ' +
      '(default "on")',
  },
]

export const daemon: Command = {
  usage: '[OPTIONS]',
  short:
    'Run the Skein daemon in the foreground. Every option can also be set through an environment ' +
    'variable, for example SKEIN_DATA_DIR for --data-dir.',
  needsNoDaemon: true,
  minimum: 0,
  maximum: 0,
  flags: [...OPTION_FLAGS, ...ACTION_FLAGS],
  async run(context, args) {
    const parse = (reader: SettingReader): DaemonOptions =>
      readOptions(reader, {
        isRoot: process.getuid?.() === 0,
        dataDirectory: defaultDataDirectory(context.environment),
        isTerminal: process.stderr.isTTY,
      })
    if (ACTION_FLAGS.some(({ name }) => args.flag(name))) {
      const { runAction } = await import('./daemon-actions.ts')
      await runAction({ context, args, flags: OPTION_FLAGS, parse })
    } else {
      const reader = new SettingReader(OPTION_FLAGS, args, context.environment)
      await runNode(reader, parse).catch(noteFailedStart)
    }
    return 0
  },
}

async function runNode(
  reader: SettingReader,
  parse: (reader: SettingReader) => DaemonOptions,
): Promise<void> {
  const options = reader.read(parse)
  requireDaemonPlatform()
  requireDaemonBuild()
  const { checkOptions, createDirectories } = await import('../daemon/check-options.ts')
  const { daemonWarnings } = await import('./setting-warnings.ts')
  try {
    const tolerated = await checkOptions(options)
    await createDirectories(options)
    const warnings = [...tolerated, ...(await daemonWarnings(OPTION_FLAGS, reader.environment))]
    const node = await import('../daemon/daemon.ts')
    // Flush the compile cache now instead of at exit: the daemon may be killed at any time, and its
    // next start should still be fast.
    flushCompileCache()
    await node.runDaemon({ ...withVariables(options, reader.variables), warnings })
  } catch (error) {
    throw reader.attribute(error)
  }
}

/** The optional ports report their problems while the daemon runs, and name their own settings. */
function withVariables(options: DaemonOptions, variables: readonly string[]): DaemonOptions {
  const { metricsPort, uiPort, registryListen } = options
  return {
    ...options,
    metricsPort: metricsPort && { ...metricsPort, variables },
    uiPort: uiPort && { ...uiPort, variables },
    registryListen: registryListen && { ...registryListen, variables },
  }
}

/** Facts about the host that determine the defaults. */
interface DaemonHost {
  readonly isRoot: boolean
  readonly isTerminal: boolean
  /** The current user's default data directory. If omitted, the system data directory is used. */
  readonly dataDirectory?: string
}

/**
 * Builds the daemon options from flags and environment variables.
 * @throws CommandError if a value is invalid
 */
export function daemonOptions(
  args: Arguments,
  environment: Readonly<Record<string, string | undefined>>,
  host: DaemonHost,
): DaemonOptions {
  const settings = new SettingReader(OPTION_FLAGS, args, environment)
  return settings.read((reader) => readOptions(reader, host))
}

function readOptions(
  { option, options, environment }: SettingReader,
  host: DaemonHost,
): DaemonOptions {
  const dataDirectory = option('data-dir') ?? host.dataDirectory ?? DATA_DIRECTORY_DEFAULT
  const isolation = option('isolation')
  const isSystemDaemon = host.isRoot && dataDirectory === DATA_DIRECTORY_DEFAULT
  return {
    dataDirectory,
    listenAddress: withPort(option('listen-addr') ?? LISTEN_ADDRESS_DEFAULT),
    advertiseAddress: option('advertise-addr') ?? '',
    discovery: parseBoolean('discovery', option('discovery') ?? 'on'),
    seeds: options('seed').map((text) => validateHostAndPort('seed', withBrackets(text))),
    joinTokenFile: option('join-token-file'),
    hostname: validateHostName(option('hostname') ?? ''),
    socketPath:
      option('socket') ?? (isSystemDaemon ? SOCKET_PATH_DEFAULT : join(dataDirectory, SOCKET_NAME)),
    dockerSocket: parseBoolean('docker-socket', option('docker-socket')),
    balancer: oneOf('balancer', option('balancer') ?? 'auto', BALANCERS),
    addressPools: parseAddressPoolFlags(options('default-address-pool')),
    isolation:
      isolation === undefined ? undefined : oneOf('isolation', isolation, ISOLATION_LEVELS),
    runtimes: runtimeOptions(option, options),
    noNewPrivileges: parseBoolean('no-new-privileges', option('no-new-privileges')),
    genericResources: parseGenericResourceFlags(options('node-generic-resource')),
    unlockKeyFile: option('unlock-key-file'),
    unlockTpm: parseUnlockTpm(option, environment['TPM2TOOLS_TCTI']),
    insecureRegistries: options('insecure-registry').map(validateInsecureRegistry),
    registryMirrors: options('registry-mirror').map(parseMirrorUrl),
    offline: parseBoolean('offline', option('offline')),
    registryListen: parseRegistryListen(option('registry-listen')),
    imageRates: options('image-rate').map(parseImageRate),
    metricsPort: parseMetricsPort(option),
    uiPort: parseUiPort(option),
    statsHistory: parseBoolean('stats-history', option('stats-history') ?? 'on'),
    logLevel: parseLogLevel(option('log-level')),
    logFormat: oneOf('log-format', option('log-format') ?? (host.isTerminal ? 'text' : 'json'), [
      'text',
      'json',
    ] as const),
  }
}

function parseLogLevel(text = 'info'): DaemonOptions['logLevel'] {
  return oneOf('log-level', text.replace(/^warning$/i, 'warn'), LOG_LEVELS)
}

/** Completes a listen address that has only a host or only a port. */
function withPort(address: string): string {
  const [, port] = /^:?(\d+)$/.exec(address) ?? []
  if (port !== undefined) return `0.0.0.0:${port}`
  const text = withBrackets(address)
  return /(?:^[^[]*|\]):/.test(text) ? text : `${text}:2377`
}

function withBrackets(host: string): string {
  return isIP(host) === 6 ? `[${host}]` : host
}

/**
 * Validates a host name: either empty, or dot-separated labels of letters, digits and hyphens (RFC
 * 1123, 2.1).
 */
function validateHostName(text: string): string {
  const label = /^[a-z\d](?:[a-z\d-]{0,61}[a-z\d])?$/i
  const isValid =
    text.length <= HOST_NAME_CHARACTERS_MAX && text.split('.').every((item) => label.test(item))
  if (text === '' || isValid) return text
  const rule =
    'must be dot-separated labels of up to 63 letters, digits and hyphens, and at most ' +
    `${HOST_NAME_CHARACTERS_MAX} characters in total`
  throw invalidFlag('hostname', text, rule)
}

/** Validates `host` or `host:port`. IPv6 addresses must be in brackets. */
function validateHostAndPort(flag: string, text: string): string {
  if (/^([a-z\d.-]+|\[[a-f\d:]+\])(:\d+)?$/i.test(text)) return text
  throw invalidFlag(flag, text, 'must be HOST or HOST:PORT')
}

/** Validates `host`, `host:port` or a CIDR block. */
function validateInsecureRegistry(text: string): string {
  const [, address = '', bits] = /^([\da-f.:]+)\/(\d+)$/i.exec(text) ?? []
  if (bits === undefined) return validateHostAndPort('insecure-registry', text)
  if (isIP(address) !== 0 && Number(bits) <= (isIP(address) === 4 ? 32 : 128)) return text
  throw invalidFlag('insecure-registry', text, 'must be a network such as 10.0.0.0/8')
}

/** Parses a URL such as `https://mirror.example:5000/hub`, and drops a trailing slash. */
function parseMirrorUrl(text: string): string {
  const url = /^https?:\/\/[^/@?#]+(\/[^?#]*)?$/i.test(text) ? URL.parse(text) : null
  if (url !== null) return `${url.origin}${url.pathname.replace(/\/+$/, '')}`
  throw invalidFlag('registry-mirror', text, 'must be a URL: https://HOST[:PORT][/PATH]')
}

/** Parses `127.0.0.1:5000` or `[::1]:5000`. Returns undefined for `off`. */
function parseRegistryListen(text = REGISTRY_LISTEN_DEFAULT): DaemonOptions['registryListen'] {
  if (isOff(text)) return undefined
  const numeric = text.replace(/^localhost:/i, '127.0.0.1:')
  const [, host = '', port = ''] = /^(127(?:\.\d{1,3}){3}|\[::1\]):(\d{1,5})$/.exec(numeric) ?? []
  const address = host.replace(/[[\]]/g, '')
  const isPort = Number(port) > 0 && Number(port) <= PORT_MAX
  if (isIP(address) !== 0 && isPort) return { host: address, port: Number(port) }
  const rule =
    `must be a loopback address and port, such as ${REGISTRY_LISTEN_DEFAULT}, or "off"; ` +
    'any other address would send passwords over the network in clear text'
  throw invalidFlag('registry-listen', text, rule)
}

function parseGenericResourceFlags(values: readonly string[]): readonly GenericResource[] {
  const found = parseNodeResources(values)
  if (found !== undefined) return found
  const rule = 'must be KIND=NUMBER, or KIND=NAME for each unit; a kind cannot use both forms'
  throw invalidFlag('node-generic-resource', values.join(','), rule)
}

function parseAddressPoolFlags(
  values: readonly string[],
): NonNullable<DaemonOptions['addressPools']> {
  const pools = parseAddressPools(values)
  if (pools !== undefined) return pools
  throw invalidFlag('default-address-pool', values.join(','), ADDRESS_POOL_RULE)
}
