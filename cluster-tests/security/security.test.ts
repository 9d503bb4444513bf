/** Tests the access rules of docs/reference/security.md with real daemons and clients. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { SKEIN, run, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { findFilesContaining } from '../harness/disk-search.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const PASSWORD = 'correct-horse-battery-staple'
const SECRET = 'content-of-a-secret'

test.serial("a service's passwords and secrets are never stored in plaintext", async (t) => {
  await using swarm = new TestSwarm(4, 95)
  await swarm.start()
  await swarm.form(2)
  await swarm.loadImage()
  const [first, second, third] = [swarm.node(0), swarm.node(1), swarm.node(2)]
  const create = ['service', 'create', '--detach', '--name', 'web', '--constraint']
  const env = ['--env', `PASSWORD=${PASSWORD}`, '--secret', 'db']
  const file = join(swarm.directory, 'content')
  writeFileSync(file, SECRET)
  await skeinOk(second, 'secret', 'create', 'db', file)
  await skeinOk(second, ...create, 'node.hostname==n3', ...env, IMAGE)
  await swarm.untilRunning(first, 1)
  const [pid] = swarm.containerPids([third])
  t.true(readEnvironment(pid).includes(`PASSWORD=${PASSWORD}`))
  // The task may fail if mounts are unavailable here, but its node has still received the spec.
  const volume = `type=volume,src=nas,dst=/nas,volume-opt=type=tmpfs,volume-opt=device=${PASSWORD}`
  const volumeFlags = ['--restart-condition', 'none', '--mount', volume]
  const onThird = ['--constraint', 'node.hostname==n3']
  await skeinOk(
    second,
    'service',
    'create',
    '--detach',
    '--name',
    'nas',
    ...onThird,
    ...volumeFlags,
    IMAGE,
  )
  await skeinOk(third, 'volume', 'create', '-o', 'type=tmpfs', '-o', `device=${PASSWORD}`, 'own')
  await until('both tasks to reach their node', async () => {
    const started = (await swarm.tasks(first)).filter(({ Status }) => {
      return !['new', 'pending', 'assigned', 'accepted'].includes(Status.State)
    })
    return started.length === 2
  })
  for (const manager of [first, second]) {
    t.true((await skeinOk(manager, 'service', 'inspect', 'web')).includes(PASSWORD))
    t.true((await skeinOk(manager, 'service', 'inspect', 'nas')).includes(PASSWORD))
    const inspected = JSON.parse(await skeinOk(manager, 'secret', 'inspect', 'db')) as object[]
    t.deepEqual(
      inspected.map((item) => 'Spec' in item && item.Spec),
      [{ Name: 'db', Labels: {} }],
    )
  }
  for (const node of swarm.daemons) {
    const log = readFileSync(node.logPath, 'utf8')
    for (const text of [PASSWORD, SECRET, Buffer.from(SECRET).toString('base64')]) {
      t.deepEqual(findFilesContaining(text, node.dataDirectory), [], node.options.name)
      t.false(log.includes(text))
    }
  }

  // A demoted manager cannot decrypt data written after its demotion, and the other nodes keep
  // working.
  await skeinOk(first, 'node', 'demote', 'n2')
  await until('the new data key', async () => {
    const { stderr } = await skein(second, 'service', 'inspect', 'web')
    return stderr.includes('not a swarm manager') || stderr.includes('worker')
  })
  const isUpdatedTaskRunning = async (): Promise<boolean> => {
    await Promise.resolve()
    return swarm.containerPids([third]).some((item) => readEnvironment(item).includes('LATER='))
  }
  await skeinOk(first, 'service', 'update', '--detach', '--env-add', `LATER=${PASSWORD}-2`, 'web')
  const inspected = await skeinOk(first, 'service', 'inspect', 'web')
  t.true(inspected.includes(`LATER=${PASSWORD}-2`) && inspected.includes(`PASSWORD=${PASSWORD}`))
  await until('the new task', isUpdatedTaskRunning)
  t.deepEqual(findFilesContaining(PASSWORD, second.dataDirectory), [])

  // After a power cut, a worker can restart its tasks without a manager.
  await swarm.cutPower(third)
  await first.kill('SIGKILL')
  await third.start()
  await until('its task to run again', isUpdatedTaskRunning)
})

test.serial(
  'a stolen manager is revoked in one step, and a node that was offline can reconnect',
  async (t) => {
    await using swarm = new TestSwarm(5, 95)
    await swarm.start()
    await swarm.form(3)
    const [first, second, stolen, offline, rejoining] = [0, 1, 2, 3, 4].map((index) =>
      swarm.node(index),
    )
    if (!first || !second || !stolen || !offline || !rejoining)
      throw new Error('expected five nodes')
    await skeinOk(rejoining, 'swarm', 'leave')
    await skeinOk(first, 'service', 'create', '--detach', '--name', 'web', '--env', 'KEY=1', IMAGE)
    const root = await skeinOk(first, 'swarm', 'ca')
    const token = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'worker')
    await offline.kill()

    const selfRevocation = await skein(first, 'node', 'revoke', 'n1')
    t.regex(selfRevocation.stderr, /cannot revoke itself/)
    const output = await skeinOk(second, 'node', 'revoke', 'n3')
    t.regex(
      output,
      /n3 was removed from the swarm\. Replaced the root key.*\n.*variables.*\n +web: KEY/,
    )
    await until('the stolen node to leave', async () => {
      return (await skeinOk(stolen, 'info')).includes('Swarm: inactive')
    })
    t.not(await skeinOk(first, 'swarm', 'ca'), root)
    t.true((await skeinOk(second, 'service', 'inspect', 'web')).includes('KEY=1'))
    const address = first.options.listenAddress
    const rejected = await skein(rejoining, 'swarm', 'join', '--token', token, address)
    t.regex(rejected.stderr, /join token/)
    await swarm.join(rejoining, 'manager')

    const rotated = await skeinOk(first, 'swarm', 'ca', '--rotate')
    t.regex(rotated, /BEGIN PUBLIC KEY/)
    await offline.start()
    await until('all nodes to be ready', async () => {
      const nodes = await swarm.nodes(rejoining)
      const ready = nodes.filter((node) => node.Status.State === 'ready')
      return ready.length === 4 && ready.some((node) => node.Status.Addr === '127.95.0.4')
    })
  },
)

test.serial(
  'a locked manager needs its key after a restart, while its containers keep running',
  async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'skein-stick-'))
    t.teardown(() => rmSync(directory, { recursive: true }))
    const keyFile = join(directory, 'key.txt')
    await using swarm = new TestSwarm(2, 95, [{}, { env: { SKEIN_UNLOCK_KEY_FILE: keyFile } }])
    const [first, second] = [swarm.node(0), swarm.node(1)]
    await swarm.start()
    await swarm.form(2)
    await swarm.loadImage()
    await skeinOk(
      first,
      'service',
      'create',
      '--detach',
      '--mode',
      'global',
      '--env',
      'KEY=1',
      IMAGE,
    )
    await swarm.untilRunning(first, 2)
    const pids = swarm.containerPids()
    const file = (node = first): Buffer => readFileSync(join(node.dataDirectory, 'swarm/node.key'))
    const plaintextKey = file()
    const output = await skeinOk(first, 'swarm', 'update', '--autolock')
    const key = await skeinOk(second, 'swarm', 'unlock-key', '--quiet')
    t.true(output.includes(key))
    await until('both managers to encrypt their keys', async () => {
      return Promise.resolve(
        [first, second].every((node) => file(node).length > plaintextKey.length),
      )
    })
    t.false(file().includes(plaintextKey))

    await Promise.all([first, second].map((node) => node.kill()))
    await Promise.all([first, second].map((node) => node.start()))
    t.regex(await skeinOk(first, 'info'), /Swarm: locked/)
    t.regex(
      (await skein(first, 'service', 'ls')).stderr,
      /needs to be unlocked before it can be used/,
    )
    t.deepEqual(swarm.containerPids(), pids, 'the containers must keep running')
    const unlock = (text: string) => {
      return run('sh', [
        '-c',
        'printf %s "$1" | "$0" --host "unix://$2" swarm unlock',
        SKEIN,
        text,
        first.socket,
      ])
    }
    t.regex((await unlock('SWMKEY-1-x')).stderr, /expected the form/)
    t.regex((await unlock(key.replace(/.{4}$/, 'AAAA'))).stderr, /invalid key provided/)
    t.is((await unlock(key)).code, 0)
    // The other manager reads its key file as soon as the file appears, whatever text encoding it
    // was saved in.
    writeFileSync(keyFile, Buffer.from(`\uFEFF${key}\r\n`, 'utf16le'))
    await swarm.untilReady(first, 2)
    await swarm.untilRunning(second, 2)
    t.deepEqual(swarm.containerPids(), pids)
    await skeinOk(first, 'swarm', 'update', '--autolock=false')
    await until('the node key to be decrypted again', () =>
      Promise.resolve(file().equals(plaintextKey)),
    )
  },
)

/** Returns a process's environment, or '' if it has exited. */
function readEnvironment(pid: number | undefined): string {
  try {
    return readFileSync(`/proc/${pid}/environ`, 'utf8')
  } catch {
    return ''
  }
}
