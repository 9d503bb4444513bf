import { mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { checkOptions, createDirectories } from '../daemon/check-options.ts'
import { activatedSettings, ignoredSettings } from '../setup/ignored-settings.ts'
import { parseSettings, repairSettings } from '../setup/install/settings-file.ts'
import { OPTION_FLAGS, daemon, daemonOptions } from './daemon.ts'
import { SettingReader } from './flags/setting-reader.ts'
import { parseArguments } from './parser/parse-arguments.ts'

const directory = mkdtempSync(join(tmpdir(), 'skein-settings-'))
test.after.always(() => rmSync(directory, { recursive: true }))

type Variables = Record<string, string>

function parse(variables: Variables, ...flags: string[]) {
  const host = { isRoot: false, isTerminal: false, dataDirectory: directory }
  return daemonOptions(parseArguments(daemon, flags), variables, host)
}

/** Runs the steps that precede the start of a daemon. */
async function prepare(variables: Variables, ...flags: string[]) {
  const options = parse(variables, ...flags)
  try {
    await checkOptions(options)
    await createDirectories(options)
  } catch (error) {
    throw new SettingReader(OPTION_FLAGS, parseArguments(daemon, flags), variables).attribute(error)
  }
}

const SPELLINGS = {
  SKEIN_OFFLINE: ['true', 'on', 'YES', '1', 'Enabled', '"true"', 'true # no uplink'],
  SKEIN_NO_NEW_PRIVILEGES: ['false', 'off', 'No', '0', ''],
  SKEIN_DISCOVERY: ['off', 'OFF', 'false', 'no'],
  SKEIN_DOCKER_SOCKET: ['on', 'True'],
  SKEIN_STATS_HISTORY: ['off', '0'],
  SKEIN_LOG_LEVEL: ['warn', 'WARN', 'Warning'],
  SKEIN_LOG_FORMAT: ['text', 'TEXT'],
  SKEIN_BALANCER: ['ipvs', 'IPVS'],
  SKEIN_ISOLATION: ['chroot', 'Chroot'],
  SKEIN_SEED: ['a,[::1]', 'a, [::1]', 'a ::1', 'a , [::1],'],
  SKEIN_LISTEN_ADDR: ['0.0.0.0:2377', '0.0.0.0', ':2377', '2377'],
  SKEIN_ADVERTISE_ADDR: ['eth0'],
  SKEIN_HOSTNAME: ['Till-3'],
  SKEIN_DATA_DIR: ['/srv/a b', '"/srv/a b"'],
  SKEIN_SOCKET: ['/run/a.sock', 'unix:///run/a.sock'],
  SKEIN_CDI_SPEC_DIR: ['/a,/b', '/a, /b,'],
  SKEIN_DEFAULT_RUNTIME: ['runc', 'RunC'],
  SKEIN_INSECURE_REGISTRY: ['a:5000,10.0.0.0/8', 'a:5000, 10.0.0.0/8, '],
  SKEIN_REGISTRY_MIRROR: ['https://a,http://b', 'HTTPS://A/, http://b'],
  SKEIN_REGISTRY_LISTEN: ['off', 'Off', 'false', 'none'],
  SKEIN_METRICS_ADDR: ['127.0.0.1:9323', 'LocalHost:9323'],
  SKEIN_UI_ADDR: ['off', 'NO'],
  SKEIN_NODE_GENERIC_RESOURCE: ['a=1,b=2', 'a = 1, b=2,'],
  SKEIN_DEFAULT_ADDRESS_POOL: ['base=10.1.0.0/16,size=24', 'Base = 10.1.0.0/16, Size = 24,'],
}

test('the usual spellings of a setting mean the same', (t) => {
  for (const [name, spellings] of Object.entries(SPELLINGS)) {
    const expected = parse({ [name]: spellings[0] ?? '' })
    for (const text of spellings.flatMap((spelling) => [spelling, ` ${spelling} \r`])) {
      t.deepEqual(parse({ [name]: text }), expected, `${name}=${text}`)
    }
  }
  t.like(parse({ SKEIN_OFFLINE: 'on', SKEIN_DISCOVERY: 'no' }), { offline: true, discovery: false })
  t.is(parse({ SKEIN_LISTEN_ADDR: 'fd00::1' }).listenAddress, '[fd00::1]:2377')
  t.like(parse({ SKEIN_IMAGE_RATE: '800 KBit/S, Registry = Unlimited' }).imageRates, [
    { network: '', bytesPerSecond: 100_000 },
    { network: 'registry', bytesPerSecond: Infinity },
  ])
})

test('a flag takes a list only if its items cannot contain commas', (t) => {
  const options = parse({}, '--seed', 'a, b', '--seed=c', '--cdi-spec-dir', '/a,b')
  t.deepEqual(options.seeds, ['a', 'b', 'c'])
  t.deepEqual(options.runtimes?.cdiDirectories, ['/a,b'])
})

test('a data directory whose name really ends in a space stays in use', (t) => {
  const path = join(directory, 'data ')
  mkdirSync(path)
  t.is(parse({ SKEIN_DATA_DIR: path }).dataDirectory, path)
})

test('an error names the flag or the variable that the value came from', async (t) => {
  const file = join(directory, 'file')
  writeFileSync(file, '')
  const cases = [
    ['log-level', 'loud', /must be one of debug/],
    ['listen-addr', '10.0.0.1:99999', /greater than 65535/],
    ['advertise-addr', '0.0.0.0', /wildcard/],
    ['advertise-addr', 'http://a', /expected HOST/],
    ['seed', 'a:99999', /greater than 65535/],
    ['containerd', 'relative', /absolute path/],
    ['ui-tls-cert', 'a.pem', /requires --ui-tls-key/],
    ['data-dir', file, /file is not a directory/],
    ['data-dir', join(file, 'a/b'), /file is not a directory/],
    ['data-dir', '/proc/skein/data', /cannot create/],
    ['data-dir', join(directory, 'x'.repeat(100)), /longer than 107 bytes/],
    ['socket', join(directory, 'x'.repeat(100)), /longer than 107 bytes/],
    ['socket', join(file, 'a.sock'), /file is not a directory/],
  ] as const
  for (const [flag, value, message] of cases) {
    const variable = `SKEIN_${flag.toUpperCase().replaceAll('-', '_')}`
    const variables = { [variable]: value }
    const ofVariable = await t.throwsAsync(prepare(variables), { message })
    t.true(ofVariable.message.includes(variable), ofVariable.message)
    const ofFlag = await t.throwsAsync(prepare(variables, `--${flag}`, value), { message })
    t.true(ofFlag.message.includes(`--${flag}`) && !ofFlag.message.includes(variable))
  }
})

test('missing directories are created, and other users cannot list the data', async (t) => {
  const [data, socket] = [join(directory, 'new/data'), join(directory, 'run/skein/a.sock')]
  await prepare({ SKEIN_DATA_DIR: data, SKEIN_SOCKET: socket })
  t.is(statSync(data).mode & 0o066, 0)
  t.true(statSync(join(socket, '..')).isDirectory())
})

test('a misspelt variable gets a warning with the nearest name, and without its value', (t) => {
  const meant = {
    SKEIN_OFLINE: 'SKEIN_OFFLINE',
    SKIEN_OFFLINE: 'SKEIN_OFFLINE',
    skein_offline: 'SKEIN_OFFLINE',
    SKEIN_SEEDS: 'SKEIN_SEED',
    SKEIN_DATA_DIRECTORY: 'SKEIN_DATA_DIR',
    SKEIN_LISTEN: 'SKEIN_LISTEN_ADDR',
  }
  for (const [name, nearest] of Object.entries(meant)) {
    t.deepEqual(ignoredSettings(OPTION_FLAGS, { [name]: 'secret' }), [
      `${name} is not a setting of the daemon, and is ignored; did you mean ${nearest}?`,
    ])
  }
  const others = ['HOST', 'CONTEXT', 'DOCKER', 'LAUNCHED', 'TEST_CONTAINERD', 'PORT_80', 'VERSION']
  for (const name of [...others.map((rest) => `SKEIN_${rest}`), 'SKEIN_SEED', 'CARGO_OFFLINE']) {
    t.deepEqual(ignoredSettings(OPTION_FLAGS, { [name]: '1' }), [], name)
  }
})

test('the lines of the settings file that systemd ignores are reported and repaired', (t) => {
  const text = '\uFEFFSKEIN_SEED=a\r\nexport SKEIN_OFFLINE="on"\r\nSKEIN_DEBUG=1\r\nTZ=UTC\r\n'
  const effective = { SKEIN_DEBUG: '1', TZ: 'UTC' }
  t.deepEqual(parseSettings(text), effective)
  t.deepEqual(parseSettings(repairSettings(text)), {
    ...effective,
    SKEIN_SEED: 'a',
    SKEIN_OFFLINE: 'on',
  })
  t.regex(
    ignoredSettings(OPTION_FLAGS, {}, text).join('\n'),
    /^systemd ignores .* SKEIN_SEED .*\nsystemd ignores .* SKEIN_OFFLINE .*\nSKEIN_DEBUG is not .*$/,
  )
})

test('a repair names the variables that it activates, and never moves the data', (t) => {
  const text = 'export SKEIN_OFFLINE=on\nSKEIN_DEBUG=1\nexport SKEIN_DATA_DIR=/data\n'
  t.throws(() => activatedSettings(text, {}), { message: /SKEIN_DATA_DIR, .* --data-dir$/ })
  const warnings = activatedSettings(text, { SKEIN_DATA_DIR: '/data' })
  t.regex(warnings.join('\n'), /^in .* SKEIN_OFFLINE; .* now applies$/)
})

test('a member starts with the addresses that earlier releases tolerated', async (t) => {
  const SKEIN_DATA_DIR = join(directory, 'member')
  mkdirSync(join(SKEIN_DATA_DIR, 'swarm'), { recursive: true })
  writeFileSync(join(SKEIN_DATA_DIR, 'swarm/membership.json'), '{}')
  for (const setting of [{ SKEIN_ADVERTISE_ADDR: '0.0.0.0' }, { SKEIN_SEED: 'a:99999' }]) {
    const warnings = await checkOptions(parse({ SKEIN_DATA_DIR, ...setting }))
    t.regex(warnings.join('\n'), /^--(?:advertise-addr|seed): /)
  }
})

test('a boolean flag accepts the spellings of its variable', (t) => {
  t.deepEqual(parse({}, '--offline=on'), parse({ SKEIN_OFFLINE: 'true' }))
  t.deepEqual(parse({}, '--offline=No'), parse({}))
})
