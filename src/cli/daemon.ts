/**
 * `skein daemon`: reads flags and SKEIN_* variables (flags win) into one value, then loads the
 * node. Nothing of the node is loaded before, so that the client stays small.
 */
import { flushCompileCache } from 'node:module'
import { isIP } from 'node:net'
import { join } from 'node:path'
import { systemClock } from '../base/clock.ts'
import { parseRate, parseUint } from '../formats/quantity.ts'
import { systemRandom } from '../base/random.ts'
import { parseNodeResources } from '../store/specs/generic-resources.ts'
import type { GenericResource } from '../store/specs/generic-resources.ts'
import type { Arguments } from './parser/arguments.ts'
import { CommandError, EXIT_WRONG_FLAG } from './parser/command.ts'
import type { Command } from './parser/command.ts'
import {
  BALANCERS,
  DATA_DIRECTORY_DEFAULT,
  IMAGE_RATE_MIN,
  ISOLATION_LEVELS,
  LISTEN_ADDRESS_DEFAULT,
  LOG_LEVELS,
  REGISTRY_LISTEN_DEFAULT,
  REGISTRY_NETWORK,
  SOCKET_NAME,
  SOCKET_PATH_DEFAULT,
} from '../daemon/options.ts'
import type { DaemonOptions, NetworkRate } from '../daemon/options.ts'
import { defaultDataDirectory } from './default-paths.ts'

/** What the Domain Name System holds (RFC 1035, 2.3.4). */
const HOST_NAME_CHARACTERS_MAX = 253

const PORT_MAX = 65_535

/** `daemon` */
export const daemon: Command = {
  usage: '[OPTIONS]',
  short:
    'Run a node in the foreground. Every option is also a variable: --data-dir is SKEIN_DATA_DIR.',
  needsNoDaemon: true,
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'data-dir',
      kind: 'string',
      help:
        `Directory for all durable data (default ${DATA_DIRECTORY_DEFAULT}; for users who ` +
        'cannot write there, ~/.local/share/skein)',
    },
    {
      name: 'listen-addr',
      kind: 'string',
      value: 'node-addr',
      help: `Address on which to accept other nodes (default ${LISTEN_ADDRESS_DEFAULT})`,
    },
    {
      name: 'advertise-addr',
      kind: 'string',
      help: 'Address at which other nodes reach this one (default: derived from --listen-addr)',
    },
    {
      name: 'discovery',
      kind: 'string',
      help:
        'Whether nodes find one another on the network that they share, by UDP port 2377: on or off ' +
        '(default on)',
    },
    {
      name: 'seed',
      kind: 'list',
      value: 'host[:port]',
      help:
        'Address or host name where a node of the swarm is looked for while nodes are missing; ' +
        'the name is looked up each time',
    },
    {
      name: 'hostname',
      kind: 'string',
      help: "Name of the node in the swarm (default: the machine's host name)",
    },
    {
      name: 'socket',
      kind: 'string',
      help:
        `Unix socket of the API (default ${SOCKET_PATH_DEFAULT} for root with the default data ` +
        'directory, otherwise <data-dir>/skein.sock)',
    },
    {
      name: 'docker-socket',
      kind: 'string',
      help:
        'Whether programs that look for Docker at /var/run/docker.sock find this node there, unless ' +
        'Docker is installed: on or off (default off; on in the Debian package)',
    },
    { name: 'log-level', kind: 'string', help: `${LOG_LEVELS.join(', ')} (default info)` },
    {
      name: 'log-format',
      kind: 'string',
      help: 'text or json (default: text on a terminal, otherwise json)',
    },
    {
      name: 'balancer',
      kind: 'string',
      help:
        'Load balancer: auto, ipvs, nftables or userspace; if it is not available, the next one ' +
        'is used (default auto: the first one available)',
    },
    {
      name: 'isolation',
      kind: 'string',
      help:
        'Weakest isolation that tasks may run with: container; chroot (own files, but shared ' +
        'processes and network); copy (like chroot, but with a copy of the image, for hosts where ' +
        'nothing can be mounted, such as inside a container) (default container)',
    },
    {
      name: 'no-new-privileges',
      kind: 'boolean',
      help:
        'Keep programs in containers from gaining privileges, for example with setuid, unless their ' +
        'service allows it',
    },
    {
      name: 'node-generic-resource',
      kind: 'list',
      value: 'kind=value',
      help:
        'What services can reserve on this node besides processors and memory: a number (radio=2), ' +
        'or the name of a piece, once for each (gpu=UUID1)',
    },
    {
      name: 'unlock-key-file',
      kind: 'string',
      value: 'path',
      help:
        'File with the key of a locked swarm, for example on a stick, so that this manager unlocks ' +
        'itself; waits for the file while it is missing',
    },
    {
      name: 'insecure-registry',
      kind: 'list',
      value: 'host',
      help: 'Registry (host or host:port) that may be asked without encryption',
    },
    {
      name: 'registry-mirror',
      kind: 'list',
      value: 'url',
      help: 'Registry to ask before Docker Hub, also for the images of services',
    },
    {
      name: 'registry-listen',
      kind: 'string',
      value: 'address',
      help:
        'Loopback address and port where docker, skopeo and other engines push and pull images of ' +
        `this node, or off (default ${REGISTRY_LISTEN_DEFAULT})`,
    },
    {
      name: 'image-rate',
      kind: 'list',
      value: '[network=]rate',
      help:
        'Most that images may take of a link: 500k or 1.5MB/s are bytes a second, 800kbit are bits. ' +
        '10.0.0.0/8=500k is for all links into that network, registry=2M for registries; the most ' +
        'exact one counts. unlimited lifts a limit',
    },
    {
      name: 'purge',
      kind: 'boolean',
      help: 'Stop the daemon of --data-dir, remove its tasks, interfaces and data, then exit',
    },
  ],
  async run({ environment }, given) {
    const options = daemonOptions(given, environment, {
      isRoot: process.getuid?.() === 0,
      dataDirectory: defaultDataDirectory(environment),
      isTerminal: process.stderr.isTTY,
    })
    if (given.flag('purge')) {
      await purge(options)
      return 0
    }
    const node = await import('../daemon/daemon.ts')
    // Now, and not at the end: a node may be killed at any time, and its next start is to be quick.
    flushCompileCache()
    await node.runDaemon(options)
    return 0
  },
}

/** Loads a third of what a node does: the machine may be busy, or slow. */
async function purge(options: DaemonOptions): Promise<void> {
  const { openLog } = await import('../daemon/system/open-log.ts')
  const { purgeNode } = await import('../daemon/purge.ts')
  const log = openLog(options)
  await purgeNode({ clock: systemClock, random: systemRandom, log }, options)
}

/** What the machine decides about defaults. */
interface DaemonSurroundings {
  readonly isRoot: boolean
  readonly isTerminal: boolean
  /** The user's default; without it, root's. */
  readonly dataDirectory?: string
}

/** @throws CommandError */
export function daemonOptions(
  given: Arguments,
  environment: Readonly<Record<string, string | undefined>>,
  surroundings: DaemonSurroundings,
): DaemonOptions {
  const option = (name: string): string | undefined => {
    const variable = environment[`SKEIN_${name.toUpperCase().replaceAll('-', '_')}`]
    return given.text(name) ?? (variable === '' ? undefined : variable)
  }
  const options = (name: string): readonly string[] => {
    const all = given.list(name)
    return all.length > 0 ? all : (option(name) ?? '').split(',').filter((one) => one !== '')
  }
  const dataDirectory = option('data-dir') ?? surroundings.dataDirectory ?? DATA_DIRECTORY_DEFAULT
  const isolation = option('isolation')
  const usual = surroundings.isRoot && dataDirectory === DATA_DIRECTORY_DEFAULT
  return {
    dataDirectory,
    listenAddress: withPort(option('listen-addr') ?? LISTEN_ADDRESS_DEFAULT),
    advertiseAddress: option('advertise-addr') ?? '',
    discovery: isOn('discovery', option('discovery')),
    seeds: options('seed').map((text) => hostAndPort('seed', text)),
    hostname: hostName(option('hostname') ?? ''),
    socketPath: socketPath(
      option('socket') ?? (usual ? SOCKET_PATH_DEFAULT : join(dataDirectory, SOCKET_NAME)),
    ),
    dockerSocket: isOn('docker-socket', option('docker-socket'), 'off'),
    balancer: oneOf('balancer', option('balancer') ?? 'auto', BALANCERS),
    isolation:
      isolation === undefined ? undefined : oneOf('isolation', isolation, ISOLATION_LEVELS),
    noNewPrivileges: isTrue('no-new-privileges', option('no-new-privileges') ?? 'false'),
    genericResources: nodeResources(options('node-generic-resource')),
    unlockKeyFile: option('unlock-key-file'),
    insecureRegistries: options('insecure-registry').map((text) =>
      hostAndPort('insecure-registry', text),
    ),
    registryMirrors: options('registry-mirror').map(mirrorUrl),
    registryListen: registryPlace(option('registry-listen')),
    imageRates: options('image-rate').map(imageRate),
    logLevel: oneOf('log-level', option('log-level') ?? 'info', LOG_LEVELS),
    logFormat: oneOf(
      'log-format',
      option('log-format') ?? (surroundings.isTerminal ? 'text' : 'json'),
      ['text', 'json'] as const,
    ),
  }
}

/** `host` and `host:port`, IPv6 in brackets. */
function withPort(address: string): string {
  return /:\d+$/.test(address) && !/^[^[]*:.*:/.test(address) ? address : `${address}:2377`
}

/** Empty, or labels of letters, digits and hyphens with dots between them (RFC 1123, 2.1). */
function hostName(text: string): string {
  const label = /^[a-z\d](?:[a-z\d-]{0,61}[a-z\d])?$/i
  const isName =
    text.length <= HOST_NAME_CHARACTERS_MAX && text.split('.').every((one) => label.test(one))
  if (text === '' || isName) return text
  const rule =
    'must consist of letters, digits and hyphens, at most 63 between dots and ' +
    `${HOST_NAME_CHARACTERS_MAX} in total`
  throw wrongFlag('hostname', text, rule)
}

/** `host` or `host:port`, IPv6 in brackets. */
function hostAndPort(flag: string, text: string): string {
  if (/^([a-z\d.-]+|\[[a-f\d:]+\])(:\d+)?$/i.test(text)) return text
  throw wrongFlag(flag, text, 'must be HOST or HOST:PORT')
}

/** `https://mirror.example:5000`, without a path. */
function mirrorUrl(text: string): string {
  const url = URL.canParse(text) ? new URL(text) : undefined
  const isPlace = url !== undefined && /^https?:\/\/[^/@]+\/?$/.test(text)
  if (isPlace) return url.origin
  throw wrongFlag('registry-mirror', text, 'must be a URL without a path: https://HOST[:PORT]')
}

/** `127.0.0.1:5000`, `[::1]:5000`; undefined for `off`. */
function registryPlace(text = REGISTRY_LISTEN_DEFAULT): DaemonOptions['registryListen'] {
  if (text === 'off') return undefined
  const [, host = '', port = ''] = /^(127(?:\.\d{1,3}){3}|\[::1\]):(\d{1,5})$/.exec(text) ?? []
  const address = host.replace(/[[\]]/g, '')
  const isPort = Number(port) > 0 && Number(port) <= PORT_MAX
  if (isIP(address) !== 0 && isPort) return { host: address, port: Number(port) }
  const rule =
    `must be a loopback address with a port, such as ${REGISTRY_LISTEN_DEFAULT}, or off: ` +
    'passwords would cross a network in clear text'
  throw wrongFlag('registry-listen', text, rule)
}

function nodeResources(texts: readonly string[]): readonly GenericResource[] {
  const found = parseNodeResources(texts)
  if (found !== undefined) return found
  const rule = 'must be KIND=NUMBER, or KIND=NAME once for each piece; a kind has one of both'
  throw wrongFlag('node-generic-resource', texts.join(','), rule)
}

/** `500k`, `10.0.0.0/8=800kbit`, `registry=unlimited`. */
function imageRate(text: string): NetworkRate {
  const [, network = '', rate = ''] = /^(?:([^=]*)=)?(.*)$/.exec(text) ?? []
  if (text.includes('=') && network !== REGISTRY_NETWORK && !isNetwork(network)) {
    const rule = 'NETWORK in NETWORK=RATE must be like 10.0.0.0/8, fd00::/8, 192.0.2.7 or registry'
    throw wrongFlag('image-rate', text, rule)
  }
  const bytesPerSecond = rate === 'unlimited' ? Infinity : parseRate(rate)
  if (bytesPerSecond >= IMAGE_RATE_MIN) return { network, bytesPerSecond, text }
  const rule =
    'RATE must be like 500k, 2M or 1.5MB/s (bytes a second), 800kbit or 2Mbit/s (bits a second), ' +
    'at least 1k, or unlimited'
  throw wrongFlag('image-rate', text, rule)
}

function isNetwork(text: string): boolean {
  const [address = '', prefix, ...rest] = text.split('/')
  const bits = { 0: -1, 4: 32, 6: 128 }[isIP(address)] ?? -1
  return bits > 0 && rest.length === 0 && (prefix === undefined || parseUint(prefix) <= bits)
}

function wrongFlag(name: string, text: string, rule: string): CommandError {
  return new CommandError(`invalid argument "${text}" for "--${name}" flag: ${rule}`, {
    exitCode: EXIT_WRONG_FLAG,
    showUsage: true,
  })
}

function isOn(name: string, text: string | undefined, usual = 'on'): boolean {
  return oneOf(name, text ?? usual, ['on', 'off'] as const) === 'on'
}

function isTrue(name: string, text: string): boolean {
  return /^(1|t|true)$/i.test(text) || oneOf(name, text.toLowerCase(), ['true', 'false']) === 'true'
}

function socketPath(text: string): string {
  return text.replace(/^unix:\/\//, '')
}

function oneOf<T extends string>(name: string, text: string, choices: readonly T[]): T {
  const found = choices.find((one) => one === text)
  if (found !== undefined) return found
  throw wrongFlag(name, text, `must be one of ${choices.join(', ')}`)
}
