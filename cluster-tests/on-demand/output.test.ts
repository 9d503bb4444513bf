/** Checks that output and logs either reach the docker CLI in full or make it fail. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { buffer, text } from 'node:stream/consumers'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const SMALL_LOG = ['--log-opt', 'max-size=10k', '--log-opt', 'max-file=3']
const COUNT_SCRIPT = 'for i in 1 2 3 4 5; do seq ${i}0000 ${i}9999; usleep 50000; done'
const NUMBERS = Array.from({ length: 50_000 }, (_, index) => `${10_000 + index}\n`).join('')

/** Starts a docker CLI whose output is not read until `finish` is called. */
async function stalledClient(
  daemon: Daemon,
  ...args: readonly string[]
): Promise<{ finish(): Promise<{ code: unknown; bytes: Buffer; errors: string }> }> {
  const child = spawn('docker', ['--host', `unix://${daemon.socket}`, ...args])
  const exited = once(child, 'exit')
  const errors = text(child.stderr)
  // Send input that the programs never read.
  child.stdin.on('error', () => {}).write(Buffer.alloc(4_000_000))
  child.stdout.on('readable', () => {})
  await until('the first output', () =>
    Promise.resolve(child.stdout.readableLength > 0 || child.exitCode !== null),
  )
  return {
    finish: async () => {
      const bytes = await buffer(child.stdout)
      return { code: (await exited)[0], bytes, errors: await errors }
    },
  }
}

function runArgs(name: string, flags: readonly string[], script: string): string[] {
  return ['run', '--name', name, '--network', 'none', ...flags, IMAGE, 'sh', '-c', script]
}

testRequiring('docker', 'root').serial('output is never truncated silently', async (t) => {
  t.timeout(300_000)
  await using swarm = new TestSwarm(2, 137)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  const zeros = 'head -c 12000000 /dev/zero; exit 3'

  // docker run, with a slow reader and unread input.
  for (const flag of ['--interactive', '--tty']) {
    const client = await stalledClient(manager, ...runArgs(flag.slice(2), ['--rm', flag], zeros))
    const { code, bytes, errors } = await client.finish()
    t.deepEqual([code, bytes.length], [3, 12_000_000], errors)
  }

  // A stalled reader must not delay the container's exit.
  for (const command of [['kill'], ['stop', '--time', '0'], ['rm', '--force']]) {
    const name = `stalled-${command[0]}`
    const client = await stalledClient(manager, ...runArgs(name, [], 'cat /dev/zero'))
    t.is((await docker(manager, ...command, name)).code, 0)
    if (command[0] !== 'rm') t.is((await docker(manager, 'wait', name)).stdout, '137\n')
    t.is((await client.finish()).code, 137)
  }

  // The log is rotated, and a final line without a newline is preserved.
  await docker(manager, ...runArgs('rotated', SMALL_LOG, `${COUNT_SCRIPT}; printf end`))
  const { stdout: retained } = await docker(manager, 'logs', 'rotated')
  t.true(
    `${NUMBERS}end`.endsWith(retained) && retained.length > 2000 && retained.length < 4000,
    retained,
  )

  // For a task on another node, the log is rotated during `logs --follow`, and exec and attach are
  // relayed.
  const script = `echo up; until [ -e /tmp/count ]; do usleep 20000; done; ${COUNT_SCRIPT}
    until [ -e /tmp/zeros ]; do usleep 20000; done
    until [ -e /tmp/last ]; do printf x; usleep 20000; done; ${zeros}`
  const service = ['--name', 'remote', '--constraint', 'node.role==worker', ...SMALL_LOG]
  const options = ['--detach', '--restart-condition', 'none', '--entrypoint', 'sh']
  await skeinOk(manager, 'service', 'create', ...service, ...options, IMAGE, '-c', script)
  const [task] = await swarm.untilRunning(manager, 1)
  const id = task?.ID ?? ''
  const follower = await stalledClient(manager, 'service', 'logs', '--raw', '--follow', id)
  await docker(manager, 'exec', id, 'touch', '/tmp/count')
  const logs = join(worker.dataDirectory, 'tasks', id, 'logs')
  await until('the last number to be logged and the log to stay within its limit', async () => {
    const { stdout } = await docker(manager, 'logs', id)
    const sizes = readdirSync(logs).map(
      (name) => statSync(join(logs, name), { throwIfNoEntry: false })?.size ?? 0,
    )
    return stdout.endsWith('59999\n') && sizes.reduce((sum, size) => sum + size) < 34_000
  })
  for (const flag of ['--interactive', '--tty']) {
    const client = await stalledClient(manager, 'exec', flag, id, 'sh', '-c', zeros)
    const { code, bytes, errors } = await client.finish()
    t.deepEqual([code, bytes.length], [3, 12_000_000], errors)
  }
  await docker(manager, 'exec', id, 'touch', '/tmp/zeros')
  const attached = await stalledClient(manager, 'attach', id)
  await docker(manager, 'exec', id, 'touch', '/tmp/last')
  t.is((await attached.finish()).bytes.toString('latin1').replace(/^x+/, '').length, 12_000_000)
  const followed = await follower.finish()
  t.is(followed.code, 0, followed.errors)
  t.true(followed.bytes.toString('latin1').startsWith(`up\n${NUMBERS}x`))

  // Stop the daemon while two clients are waiting for output. One of their containers has already
  // exited with 0.
  const exitedClient = await stalledClient(
    manager,
    ...runArgs('interrupted', ['-t'], 'head -c 600000 /dev/zero'),
  )
  await docker(manager, ...runArgs('quiet', ['--detach', '--tty'], 'echo up; sleep 600'))
  const following = await stalledClient(manager, 'logs', '--follow', 'quiet')
  await manager.kill('SIGTERM')
  await manager.start()
  const { code, bytes } = await exitedClient.finish()
  t.is(code === 0, bytes.length === 600_000, `exit code ${String(code)}, ${bytes.length} bytes`)
  t.not((await following.finish()).code, 0)
  await docker(manager, 'rm', '--force', 'quiet')
})
