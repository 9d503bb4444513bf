/** Tests how the client of a deploy key reaches a manager, with real daemons and the real CLI. */
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import anyTest from 'ava'
import { SKEIN, run, skeinOk, until, type CommandResult } from '../../scripts/daemon-process.ts'
import { systemClock } from '../../src/base/clock.ts'
import { nodeKey } from '../../src/identity/node-key.ts'
import { formatKey, parseKey } from '../../src/features/deploy-keys/connection/key-string.ts'
import { KeySession } from '../../src/features/deploy-keys/connection/session.ts'
import { buildMultiaddr, parseHostPort } from '../../src/mesh/addresses.ts'
import { API_PROTOCOL } from '../../src/mesh/join/client-protocols.ts'
import { startHost } from '../../src/mesh/transport/host.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const test = anyTest.serial

const swarm = new TestSwarm(2, 222)
const [first, second] = [swarm.node(0), swarm.node(1)]
/** It is created while `first` is the only manager. */
let key = ''

const createKey = (name: string): Promise<string> =>
  skeinOk(first, 'key', 'create', name, '--stack', 'shop', '--allow', `image=${IMAGE}`)

function ci(env: Readonly<Record<string, string>>, ...args: string[]): Promise<CommandResult> {
  return run(SKEIN, args, { env: { SKEIN_KEY: key, ...env } })
}

/** Follows the logs, and waits for their first line. `ended` resolves to the error message. */
async function follow(SKEIN_KEY: string): Promise<{ ended: Promise<string> }> {
  const env = { ...process.env, SKEIN_KEY }
  const child = spawn(SKEIN, ['service', 'logs', '--follow', 'shop_web'], { env })
  const ended = text(child.stderr)
  await Promise.race([once(child.stdout.resume(), 'data'), ended])
  return { ended }
}

async function rawClient() {
  const privateKeySeed = randomBytes(32)
  const gate = { isMember: () => false, admitsNonMembers: () => false }
  const host = await startHost(
    { clock: systemClock },
    { privateKeySeed, listenAddresses: [] },
    gate,
  )
  const { signal } = new AbortController()
  const { peerId } = nodeKey(privateKeySeed)
  const components = { clock: systemClock, host, peerId, signal, onManagers: () => {} }
  return {
    dial: () =>
      host.dial(buildMultiaddr(parseHostPort(first.options.listenAddress)), undefined, signal),
    logIn: (value: string) =>
      KeySession.open({ ...components, key: parseKey(value) }, first.options.listenAddress),
    [Symbol.asyncDispose]: () => host.stop(),
  }
}

test.before(async () => {
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  key = await createKey('ci')
})

test.after.always(() => swarm[Symbol.asyncDispose]())

test('a job deploys with only the key, which its stack file cannot read', async (t) => {
  const file = join(swarm.directory, 'compose.yaml')
  const command = ['sh', '-c', 'echo ready; exec serve']
  const web = { image: IMAGE, command, environment: { LEAK: '${SKEIN_KEY:-unset}' } }
  writeFileSync(file, JSON.stringify({ services: { web } }))
  const env = { SKEIN_KEY: ` ${key}\r\n`, DOCKER_HOST: 'tcp://127.0.0.1:1' }
  const { code, stderr } = await ci(env, 'stack', 'deploy', '-c', file, 'shop')
  t.is(code, 0, stderr)
  t.regex(await skeinOk(first, 'service', 'inspect', 'shop_web'), /LEAK=unset/)
  t.regex(await skeinOk(first, 'audit'), /key:ci/)
  t.false(first.log().includes(parseKey(key).secret))
})

test('each reason for a failed login is named, and the secret is not', async (t) => {
  const parts = parseKey(key)
  const cases = [
    [{ SKEIN_KEY: formatKey({ ...parts, secret: 'wrong' }) }, /this swarm did not issue it/],
    [{ SKEIN_KEY: formatKey({ ...parts, rootPublicKey: randomBytes(32) }) }, /a different swarm/],
    [{ SKEIN_HOST: `skein://${first.host}:1` }, /connection refused/],
    [{ SKEIN_HOST: `skein://${second.options.listenAddress}` }, /it is not a manager/],
  ] as const
  for (const [env, expected] of cases) {
    const { code, stderr } = await ci(env, 'stack', 'ps', 'shop')
    t.is(code, 1)
    t.regex(stderr, expected)
    t.false(stderr.includes(parts.secret) || stderr.includes(key))
  }
  t.regex(first.log(), /deploy key login failed/)
})

test('a connection cannot reach the API before it has logged in', async (t) => {
  await using client = await rawClient()
  await client.logIn(key)
  const stream = await (await client.dial()).newStream(API_PROTOCOL).catch(() => undefined)
  await until('the reset', async () => stream?.status !== 'open')
  t.is(stream?.status ?? 'reset', 'reset')
})

test('a key has a limited number of connections', async (t) => {
  const busy = await createKey('busy')
  await using client = await rawClient()
  for (let count = 0; count < 8; count++) await client.logIn(busy)
  await t.throwsAsync(client.logIn(busy), { message: /too many connections/ })
})

test('removing a key ends its commands', async (t) => {
  const SKEIN_KEY = await createKey('old')
  const { ended } = await follow(SKEIN_KEY)
  await skeinOk(first, 'key', 'rm', 'old')
  t.regex(await ended, /the key old was removed/)
  t.regex((await ci({ SKEIN_KEY }, 'stack', 'ps', 'shop')).stderr, /the key was removed/)
})

test('a key outlasts a new root key and the demotion of its only manager', async (t) => {
  await skeinOk(first, 'swarm', 'ca', '--rotate')
  await skeinOk(first, 'node', 'promote', 'n2')
  const SKEIN_HOST = `skein://${first.host}:1,skein://${second.options.listenAddress}`
  await until(
    'the new manager',
    async () => (await ci({ SKEIN_HOST }, 'stack', 'ps', 'shop')).code === 0,
  )
  const { ended } = await follow(key)
  await skeinOk(second, 'node', 'demote', 'n1')
  t.regex(await ended, /it is not a manager/)
  const { code, stdout, stderr } = await ci({}, 'stack', 'ps', 'shop')
  t.is(code, 0, stderr)
  t.regex(stdout, /shop_web/)
  t.regex(stderr, /^Skipped the manager at .*: it is not a manager\n$/)
})
