/** Tests `skein key`, and what the CLI does with `SKEIN_KEY` before it reaches a manager. */
import { randomBytes } from 'node:crypto'
import test from 'ava'
import { systemClock } from '../../../base/clock.ts'
import { sha256Hex } from '../../../base/identifiers.ts'
import { manager, runInProcess, skein } from '../../../cli/testing/skein.ts'
import { describeMultiaddr } from '../../../mesh/addresses.ts'
import { startHost } from '../../../mesh/transport/host.ts'
import { formatKey, parseKey } from '../connection/key-string.ts'

const PARTS = { rootPublicKey: randomBytes(32), secret: 'horse', addresses: ['127.0.0.1:1'] }
const KEY = formatKey(PARTS)

test('a key survives white space, and is refused wherever it is cut off', (t) => {
  const parts = { ...PARTS, addresses: ['[2001:db8::1]:2377', 'a.example.org:7'] }
  const key = formatKey(parts)
  t.regex(key, /^SKEINKEY-1-[\w-]+$/)
  t.deepEqual(parseKey(`\uFEFF ${key.slice(0, 40)}\r\n${key.slice(40)}\r\n`), parts)
  for (let length = 'SKEINKEY-1-'.length; length < key.length; length++) {
    t.throws(() => parseKey(key.slice(0, length)), { message: /cut off/ })
  }
})

test('a key is never ignored in favour of a connection with full access', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const socket = `unix://${fixture.socketPath}`
  const cases: readonly (readonly [RegExp, Record<string, string>, ...string[]])[] = [
    [/SKEIN_HOST selects a connection that would not use the key/, { SKEIN_HOST: socket }],
    [/SKEIN_CONTEXT selects/, { SKEIN_CONTEXT: 'default' }],
    [/--host selects/, {}, '-H', socket],
    [/--context selects/, {}, '-c', 'default'],
    [/127\.0\.0\.1:1: connection refused/, { DOCKER_HOST: socket }],
    [
      /:2: connection refused.*\n.*:3: connection/,
      { SKEIN_HOST: 'skein://127.0.0.1:2, 127.0.0.1:3/' },
    ],
    [/expected HOST\[:PORT\]/, { SKEIN_HOST: 'skein://' }],
    [/set but empty/, { SKEIN_KEY: '', SKEIN_HOST: socket }],
    [/holds a join token/, { SKEIN_KEY: 'SWMTKN-1-horse' }],
    [/is not a deploy key/, { SKEIN_KEY: 'horse' }],
    [/newer release/, { SKEIN_KEY: 'SKEINKEY-2-horse' }],
  ]
  for (const [expected, environment, ...flags] of cases) {
    const { exitCode, err } = await runInProcess([...flags, 'service', 'ls'], {
      SKEIN_KEY: KEY,
      ...environment,
    })
    t.is(exitCode, 1)
    t.regex(err, expected)
    t.false(err.includes('horse') || err.includes(KEY))
  }
  const all = await runInProcess(['status', '--all-contexts'], { SKEIN_KEY: KEY })
  t.regex(all.err, /the contexts would not use the key/)
})

test('a key in place of an address is not repeated, and an address needs a key', async (t) => {
  const misplaced = await runInProcess(['service', 'ls'], { SKEIN_HOST: KEY })
  t.is(misplaced.err, 'a deploy key is not an address; put it in the variable SKEIN_KEY\n')
  t.regex(
    (await runInProcess(['service', 'ls'], { SKEIN_HOST: 'skein://127.0.0.1' })).err,
    /only with a deploy key/,
  )
})

test('a node without the login protocol is reported as too old', async (t) => {
  const options = { privateKeySeed: randomBytes(32), listenAddresses: ['/ip4/127.0.0.1/tcp/0'] }
  const host = await startHost({ clock: systemClock }, options, {
    isMember: () => false,
    admitsNonMembers: () => true,
  })
  t.teardown(() => host.stop())
  const SKEIN_KEY = formatKey({ ...PARTS, addresses: host.addresses().map(describeMultiaddr) })
  t.regex((await runInProcess(['service', 'ls'], { SKEIN_KEY })).err, /too old for deploy keys/)
})

test('keys are created, listed, changed, completed and removed', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const create = (...flags: string[]) => skein(fixture, 'key', 'create', 'ci', ...flags)
  t.regex((await create()).err, /at least one stack/)
  t.not((await create('--stack', 'shop', '--format', '{{.Key')).exitCode, 0)
  const { out, err } = await create('--stack', 'shop', '--allow', 'port=80')
  t.regex(out, /^SKEINKEY-1-\S+\n$/)
  t.is(fixture.swarm.store.list('deployKeys')[0]?.hash, sha256Hex(parseKey(out).secret))
  t.regex(err, /logs of: shop\n.*\n {2}port=80 {2}Publish this port\n.*SKEIN_KEY/)
  await skein(fixture, 'key', 'update', 'ci', '--allow', 'port=443', '--disallow', 'port=80')
  t.regex(
    (await skein(fixture, 'key', 'ls')).out,
    /^NAME +STACKS +CREATED +GRANTS\nci +shop +.* port=443\n$/,
  )
  t.is((await skein(fixture, '__complete', '--', 'key', 'rm', '')).out, 'ci\n')
  await skein(fixture, 'key', 'rm', 'ci')
  t.is((await skein(fixture, 'key', 'ls', '-q')).out, '')
})
