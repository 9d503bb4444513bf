/**
 * Tests the client's parsing and formatting functions: flags, quantities, ports, mounts, tables and
 * times.
 */
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { parseArguments } from './parser/parse-arguments.ts'
import type { Arguments } from './parser/arguments.ts'
import { CommandError, type Command } from './parser/command.ts'
import { daemon, daemonOptions } from './daemon.ts'
import type { DaemonOptions } from '../setup/daemon-options.ts'
import { defaultDataDirectory, defaultSocketPath } from './default-paths.ts'
import { agoText, imageText, memoryText, truncate, sizeText } from './output/human.ts'
import {
  durationText,
  parseBytes,
  parseCpus,
  parseDuration,
  parseUint,
} from '../formats/quantity.ts'
import { parseMount } from './flags/mount.ts'
import { parsePublish } from './flags/publish.ts'
import { tableText } from './output/table.ts'

const COMMAND: Command = {
  usage: '[OPTIONS] THING [ARG...]',
  short: 'For tests',
  minimum: 0,
  flags: [
    { name: 'detach', short: 'd', kind: 'boolean', help: '' },
    { name: 'quiet', short: 'q', kind: 'boolean', help: '' },
    { name: 'env', short: 'e', kind: 'list', help: '' },
    { name: 'name', kind: 'string', help: '' },
  ],
  run: () => Promise.resolve(0),
}

test('flags can be written in every form that Docker accepts', (t) => {
  const parsed = parseArguments(COMMAND, [
    '-dq',
    '-e',
    'A=1',
    '-eB=2',
    '--env=C=3',
    'x',
    '--name',
    'n',
  ])
  t.true(parsed.flag('detach'))
  t.true(parsed.flag('quiet'))
  t.deepEqual(parsed.list('env'), ['A=1', 'B=2', 'C=3'])
  t.is(parsed.text('name'), 'n')
  t.deepEqual(parsed.positionals, ['x'])
  t.false(parseArguments(COMMAND, ['--detach=false']).flag('detach'))
  t.false(parseArguments(COMMAND, ['-d=0']).flag('detach'))
  t.deepEqual(parseArguments(COMMAND, ['--', '-d']).positionals, ['-d'])
})

test('with flagsFirst, everything after the first positional argument is passed through', (t) => {
  const command = { ...COMMAND, flagsFirst: true }
  const parsed = parseArguments(command, ['-d', 'image', 'sh', '-c', 'x', '--name', '-h', '-d=1'])
  t.deepEqual(parsed.positionals, ['image', 'sh', '-c', 'x', '--name', '-h', '-d=1'])
  t.false(parsed.has('name'))
  t.false(parsed.has('help'))
})

test('durations use Go’s syntax and are parsed to nanoseconds', (t) => {
  t.is(parseDuration('5s'), 5e9)
  t.is(parseDuration('1m30s'), 90e9)
  t.is(parseDuration('1.5h'), 5400e9)
  t.is(parseDuration('250ms'), 250e6)
  t.is(parseDuration('0'), 0)
  for (const text of ['', '5', 's', '-5s', '5 s', '5d']) t.is(parseDuration(text), NaN, text)
})

test('sizes use binary units, and CPU counts are parsed to nano-CPUs', (t) => {
  t.is(parseBytes('64m'), 64 * 1024 ** 2)
  t.is(parseBytes('1.5G'), 1.5 * 1024 ** 3)
  t.is(parseBytes('512KiB'), 512 * 1024)
  t.is(parseBytes('100'), 100)
  for (const text of ['', 'm', '-1', '1x']) t.is(parseBytes(text), NaN, text)
  t.is(parseCpus('.5'), 500_000_000)
  t.is(parseCpus('2'), 2e9)
  t.is(parseCpus('1e3'), NaN)
  t.is(parseUint('-1'), NaN)
})

test('--publish accepts the short and the long syntax', (t) => {
  const base = { Protocol: 'tcp', PublishMode: 'ingress' } as const
  const portsOf = (text: string): unknown => parsePublish(text).map(({ port }) => port)
  t.deepEqual(portsOf('80'), [{ ...base, TargetPort: 80 }])
  t.deepEqual(portsOf('8080:80/udp'), [
    { ...base, Protocol: 'udp', TargetPort: 80, PublishedPort: 8080 },
  ])
  t.deepEqual(portsOf('8000-8001:80-81'), [
    { ...base, TargetPort: 80, PublishedPort: 8000 },
    { ...base, TargetPort: 81, PublishedPort: 8001 },
  ])
  t.deepEqual(portsOf('target=80,published=8080,mode=host'), [
    { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'host' },
  ])
  const bad = ['', '0:80', '80:70000', '1-2:3', '80/xyz', 'published=1', 'a=b']
  for (const text of [...bad, '80-81-82', 'target=80=81', 'target=80,target=81']) {
    t.throws(() => parsePublish(text), { instanceOf: CommandError }, text)
  }
})

test('--mount parses valid mounts and rejects invalid ones', (t) => {
  t.deepEqual(parseMount('type=bind,src=/a,dst=/b,readonly'), {
    Type: 'bind',
    Source: '/a',
    Target: '/b',
    ReadOnly: true,
  })
  t.deepEqual(parseMount('type=tmpfs,target=/t,tmpfs-size=1m'), {
    Type: 'tmpfs',
    Target: '/t',
    TmpfsOptions: { SizeBytes: 1024 ** 2 },
  })
  t.deepEqual(
    parseMount(
      'src=nas,dst=/n,volume-driver=local,volume-opt=type=nfs,volume-opt=device=:/s,' +
        '"volume-opt=o=addr=nas,rw",volume-label=a=b,volume-nocopy,volume-subpath=x/y',
    ),
    {
      Type: 'volume',
      Source: 'nas',
      Target: '/n',
      VolumeOptions: {
        DriverConfig: { Name: 'local', Options: { type: 'nfs', device: ':/s', o: 'addr=nas,rw' } },
        Labels: { a: 'b' },
        NoCopy: true,
        Subpath: 'x/y',
      },
    },
  )
  const bindMount = 'type=bind,src=/a,dst=/b,ro,bind-recursive=readonly,bind-propagation=rslave'
  t.deepEqual(parseMount(`${bindMount},bind-create-src`).BindOptions, {
    ReadOnlyForceRecursive: true,
    Propagation: 'rslave',
    CreateMountpoint: true,
  })
  t.is(parseMount('type=tmpfs,dst=/t,tmpfs-mode=1770').TmpfsOptions?.Mode, 0o1770)
  const bad = [
    '',
    'dst=/b,"volume-opt=o=x',
    'type=tmpfs,dst=/b,volume-nocopy',
    'type=bind,src=/a,dst=/b,bind-recursive=readonly',
    'type=tmpfs,dst=/t,tmpfs-mode=9',
    'type=bind,dst=/b',
    'type=bind,src=rel,dst=/b',
    'type=x,dst=/b',
    'type=bind,src=/a',
  ]
  for (const text of bad) t.throws(() => parseMount(text), { instanceOf: CommandError }, text)
})

test('tables use Docker’s column widths', (t) => {
  const rows = [
    { ID: 'a', Name: 'a long name' },
    { ID: 'b', Name: '' },
  ]
  const table = tableText(rows, [
    ['ID', 'ID'],
    ['NAME', 'Name'],
    ['PORTS', 'Ports'],
  ])
  t.is(table, 'ID        NAME          PORTS\na         a long name   \nb                       \n')
})

test('times and sizes are formatted as in Docker', (t) => {
  const second = 1000
  t.is(durationText(500), 'Less than a second')
  t.is(durationText(second), '1 second')
  t.is(durationText(90 * second), 'About a minute')
  t.is(durationText(150 * second), '2 minutes')
  t.is(durationText(3600 * second), 'About an hour')
  t.is(durationText(47 * 3600 * second), '47 hours')
  t.is(durationText(72 * 3600 * second), '3 days')
  t.is(durationText(21 * 24 * 3600 * second), '3 weeks')
  t.is(durationText(100 * 24 * 3600 * second), '3 months')
  t.is(durationText(1000 * 24 * 3600 * second), '2 years')
  t.is(agoText('2026-01-01T00:00:00Z', Date.parse('2026-01-01T00:00:05Z')), '5 seconds ago')
  t.is(sizeText(1_984_132), '1.98MB')
  t.is(sizeText(0), '0B')
  t.is(memoryText(25_276_514_304), '23.54GiB')
  t.is(truncate('abcdef', 4), 'abc…')
  t.is(imageText('127.0.0.1:5000/web:1@sha256:abc'), '127.0.0.1:5000/web:1')
})

const NON_ROOT = { isRoot: false, isTerminal: false }

function parseSocketPath(args: readonly string[], isRoot: boolean): string {
  return daemonOptions(daemonFlags(...args), {}, { isRoot, isTerminal: true }).socketPath
}

function parseListenAddress(text: string): string {
  return daemonOptions(daemonFlags('--listen-addr', text), {}, NON_ROOT).listenAddress
}

function daemonFlags(...args: readonly string[]): Arguments {
  return parseArguments(daemon, args)
}

test('daemon flags override environment variables, which override the defaults', (t) => {
  const environment = { SKEIN_DATA_DIR: '/srv/a', SKEIN_LOG_LEVEL: 'debug', SKEIN_LISTEN_ADDR: '' }
  const options = daemonOptions(daemonFlags('--data-dir', '/srv/b'), environment, NON_ROOT)
  t.deepEqual(options, {
    dataDirectory: '/srv/b',
    listenAddress: '0.0.0.0:2377',
    advertiseAddress: '',
    discovery: true,
    dockerSocket: false,
    seeds: [],
    joinTokenFile: undefined,
    hostname: '',
    socketPath: '/srv/b/skein.sock',
    balancer: 'auto',
    isolation: undefined,
    noNewPrivileges: false,
    genericResources: [],
    unlockKeyFile: undefined,
    unlockTpm: undefined,
    metricsPort: undefined,
    uiPort: undefined,
    statsHistory: true,
    insecureRegistries: [],
    registryMirrors: [],
    runtimes: { added: [], defaultName: undefined, remap: undefined },
    addressPools: [],
    offline: false,
    registryListen: { host: '127.0.0.1', port: 5000 },
    imageRates: [],
    logLevel: 'debug',
    logFormat: 'json',
  })
})

test('image rates are in bytes or bits per second, for all links or for one network', (t) => {
  const rates = (...values: string[]): unknown[] => {
    const flags = values.flatMap((text) => ['--image-rate', text])
    const { imageRates = [] } = daemonOptions(daemonFlags(...flags), {}, NON_ROOT)
    return imageRates.map(({ network, bytesPerSecond }) => [network, bytesPerSecond])
  }
  const amounts = ['500k', '2M', '1.5MB/s', '800kbit', '8Mbit/s', 'unlimited']
  t.deepEqual(
    rates(...amounts),
    [500_000, 2_000_000, 1_500_000, 100_000, 1_000_000, Infinity].map((rate) => ['', rate]),
  )
  const networks = ['10.0.0.0/8', 'fd00::/8', '192.0.2.7', 'registry']
  t.deepEqual(
    rates(...networks.map((network) => `${network}=1k`)),
    networks.map((network) => [network, 1_000]),
  )
  const environment = { SKEIN_IMAGE_RATE: '1M,10.0.0.0/8=2M' }
  t.is(daemonOptions(daemonFlags(), environment, NON_ROOT).imageRates?.length, 2)
  for (const bad of ['', 'fast', '500', '0', '-1k', '2Mb', '500kbps', '10.0.0.0/8=']) {
    t.throws(
      () => rates(bad),
      { message: /RATE must be in bytes per second \(500k, .*800kbit/ },
      bad,
    )
  }
  for (const bad of ['10.0.0.0/33=1M', '10.0.0/8=1M', 'lan=1M', '=1M', '10.0.0.0/8/8=1M']) {
    t.throws(() => rates(bad), { message: /NETWORK must be a subnet \(10/ }, bad)
  }
})

test('insecure registries must be hosts or networks, and registry mirrors must be URLs', (t) => {
  const options = (...args: string[]): DaemonOptions =>
    daemonOptions(daemonFlags(...args), {}, NON_ROOT)
  const parsed = options(
    '--insecure-registry',
    'a:5000',
    '--insecure-registry',
    'b',
    '--registry-mirror',
    'http://c/',
  )
  t.deepEqual(parsed.insecureRegistries, ['a:5000', 'b'])
  t.deepEqual(parsed.registryMirrors, ['http://c'])
  const fromEnvironment = daemonOptions(
    daemonFlags(),
    { SKEIN_INSECURE_REGISTRY: 'a:5000,b' },
    NON_ROOT,
  )
  t.deepEqual(fromEnvironment.insecureRegistries, ['a:5000', 'b'])
  t.throws(() => options('--insecure-registry', 'http://a'), {
    message: /must be HOST or HOST:PORT/,
  })
  for (const network of ['10.0.0.0/8', 'fd00::/64']) {
    t.deepEqual(options('--insecure-registry', network).insecureRegistries, [network])
  }
  t.throws(() => options('--insecure-registry', '10.0.0.0/33'), { message: /must be a network/ })
  t.deepEqual(options('--registry-mirror', 'https://c/a/b/').registryMirrors, ['https://c/a/b'])
  for (const url of ['c:5000/x', 'https://ann:secret@c', 'https://c/?a']) {
    t.throws(() => options('--registry-mirror', url), { message: /must be a URL/ }, url)
  }
})

test('the built-in registry listens only on loopback addresses', (t) => {
  const registryListen = (text: string): DaemonOptions['registryListen'] =>
    daemonOptions(daemonFlags('--registry-listen', text), {}, NON_ROOT).registryListen
  t.deepEqual(registryListen('127.0.0.2:5001'), { host: '127.0.0.2', port: 5001 })
  t.deepEqual(registryListen('[::1]:5000'), { host: '::1', port: 5000 })
  t.is(registryListen('off'), undefined)
  for (const text of ['0.0.0.0:5000', '192.0.2.1:5000', '127.0.0.1', '127.0.0.999:1', '[::1]:0']) {
    t.throws(
      () => registryListen(text),
      { message: /must be a loopback address .* in clear text/ },
      text,
    )
  }
})

test('weaker isolation is off by default and can be enabled through an environment variable', (t) => {
  const parseIsolation = (environment: Readonly<Record<string, string>>): string | undefined =>
    daemonOptions(daemonFlags(), environment, NON_ROOT).isolation
  t.is(parseIsolation({}), undefined)
  t.is(parseIsolation({ SKEIN_ISOLATION: '' }), undefined)
  t.is(parseIsolation({ SKEIN_ISOLATION: 'chroot' }), 'chroot')
  t.throws(() => parseIsolation({ SKEIN_ISOLATION: 'none' }), {
    message: /must be one of container, /,
  })
})

test('a boolean daemon flag can be set through an environment variable', (t) => {
  const parseNoNewPrivileges = (text: string, ...flags: readonly string[]): boolean | undefined => {
    const environment = { SKEIN_NO_NEW_PRIVILEGES: text }
    return daemonOptions(daemonFlags(...flags), environment, NON_ROOT).noNewPrivileges
  }
  t.true(parseNoNewPrivileges('', '--no-new-privileges'))
  for (const text of ['1', 'true', 'TRUE']) t.true(parseNoNewPrivileges(text))
  t.false(parseNoNewPrivileges('False'))
  t.false(parseNoNewPrivileges('true', '--no-new-privileges=false'))
  t.throws(() => parseNoNewPrivileges('maybe'), {
    message: /for SKEIN_NO_NEW_PRIVILEGES: must be one of/,
  })
})

test('the host name must be a valid DNS name', (t) => {
  const parseHostname = (text: string): string =>
    daemonOptions(daemonFlags('--hostname', text), {}, NON_ROOT).hostname
  t.is(parseHostname('till-3.shop'), 'till-3.shop')
  for (const invalid of [
    '-a',
    'a-',
    'a..b',
    'a_b',
    'a b',
    'x'.repeat(64),
    'x.'.repeat(126) + 'xy',
  ]) {
    t.throws(() => parseHostname(invalid), { message: /--hostname/ }, invalid)
  }
})

test('only root with the default data directory uses the well-known socket', (t) => {
  t.is(parseSocketPath([], true), '/run/skein/skein.sock')
  t.is(parseSocketPath([], false), '/var/lib/skein/skein.sock')
  t.is(parseSocketPath(['--data-dir', '/d'], true), '/d/skein.sock')
  t.is(parseSocketPath(['--socket', 'unix:///s.sock'], true), '/s.sock')
})

test('a non-root daemon uses the home directory, and the client finds it there', async (t) => {
  const home = await mkdtemp(join(tmpdir(), 'skein-home-'))
  t.teardown(() => rm(home, { recursive: true }))
  const user = { isRoot: false, home, mayWrite: () => false }
  const userDirectory = join(home, '.local/share/skein')
  t.is(defaultDataDirectory({}, user), userDirectory)
  t.is(defaultDataDirectory({ XDG_DATA_HOME: '/data' }, user), '/data/skein')
  t.is(
    defaultDataDirectory({ XDG_DATA_HOME: 'data' }, user),
    userDirectory,
    'a relative path should be ignored',
  )
  t.is(defaultDataDirectory({}, { ...user, mayWrite: () => true }), '/var/lib/skein')
  t.is(defaultSocketPath({}, user), '/run/skein/skein.sock', 'the user has no socket yet')
  await mkdir(userDirectory, { recursive: true })
  await writeFile(join(userDirectory, 'skein.sock'), '')
  t.is(defaultSocketPath({}, user), join(userDirectory, 'skein.sock'))
  t.is(defaultSocketPath({}, { ...user, isRoot: true }), '/run/skein/skein.sock')
})

test('a listen address without a port gets Docker’s default port', (t) => {
  t.is(parseListenAddress('127.0.0.1'), '127.0.0.1:2377')
  t.is(parseListenAddress('127.0.0.1:7'), '127.0.0.1:7')
  t.is(parseListenAddress('[::1]:7'), '[::1]:7')
  t.is(parseListenAddress('[::1]'), '[::1]:2377')
})
