/**
 * Drives a real Skein swarm with the unmodified docker CLI. It runs every command in a swarm's
 * lifecycle and checks for the output that Docker users expect.
 */
import type { ExecutionContext } from 'ava'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { until, type Daemon } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm, demoImage } from '../harness/swarm.ts'

const dockerTest = testRequiring('docker').serial

async function dockerOk(
  t: ExecutionContext,
  daemon: Daemon,
  ...arguments_: readonly string[]
): Promise<string> {
  const result = await docker(daemon, ...arguments_)
  t.is(result.code, 0, `docker ${arguments_.join(' ')}\n${result.stdout}${result.stderr}`)
  return result.stdout.trim()
}

dockerTest('the docker CLI forms a swarm, runs a service and tears both down', async (t) => {
  await using swarm = new TestSwarm(2, 31)
  await swarm.start()
  const [first, second] = [swarm.node(0), swarm.node(1)]
  const runOn = (daemon: Daemon, ...arguments_: string[]): Promise<string> =>
    dockerOk(t, daemon, ...arguments_)

  t.regex(await runOn(first, 'version'), /API version:/)
  t.regex(await runOn(first, 'info'), /Swarm: inactive/)
  t.regex((await docker(first, 'node', 'ls')).stderr, /This node is not a swarm manager/)

  t.regex(
    await runOn(first, 'swarm', 'init'),
    /Swarm initialized: current node \(\w{25}\) is now a manager/,
  )
  const token = await runOn(first, 'swarm', 'join-token', '-q', 'worker')
  t.regex(token, /^SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}$/)
  t.regex(
    await runOn(second, 'swarm', 'join', '--token', token, first.options.listenAddress),
    /This node joined a swarm as a worker/,
  )
  t.regex(await runOn(first, 'info'), /Swarm: active/)
  t.regex((await docker(second, 'node', 'ls')).stderr, /This node is not a swarm manager/)

  await until('two ready nodes', async () => {
    const list = (await docker(first, 'node', 'ls', '--format', '{{.Status}}')).stdout
    return list.match(/Ready/g)?.length === 2
  })
  t.regex(await runOn(first, 'node', 'ls'), /Leader/)
  t.regex(await runOn(first, 'node', 'inspect', 'self', '--pretty'), /Raft Status|Manager Status/)
  const worker = await runOn(first, 'node', 'ls', '-q', '--filter', 'role=worker')
  t.regex(await runOn(first, 'node', 'promote', worker), /promoted to a manager/)
  await until('the promoted node to accept commands', async () => {
    return (await docker(second, 'node', 'ls')).code === 0
  })
  t.regex(await runOn(first, 'node', 'demote', worker), /demoted/)
  await until('the demoted node to reject commands', async () => {
    return (await docker(second, 'node', 'ls')).code !== 0
  })

  t.regex(await runOn(first, 'load', '-i', await demoImage()), /Loaded image: hello:1/)
  t.regex(await runOn(first, 'images'), /hello\s+1/)
  const created = await runOn(
    first,
    ...['service', 'create', '--name', 'web', '--replicas', '2', '--publish', '8031:80', IMAGE],
  )
  t.regex(created, /\w{25}/)
  t.regex(
    await runOn(first, 'service', 'ls'),
    /web\s+replicated\s+2\/2\s+hello:1\s+\*:8031->80\/tcp/,
  )
  t.regex(await runOn(first, 'service', 'ps', 'web'), /web\.1[\s\S]*Running/)
  t.regex(await runOn(first, 'service', 'inspect', '--pretty', 'web'), /Replicas:\s+2/)
  t.regex(await runOn(first, 'node', 'ps', 'self'), /web\.\d/)
  t.regex(await runOn(first, 'service', 'scale', 'web=3'), /converged/)
  t.regex((await docker(first, 'service', 'scale', 'none=3')).stderr, /not found/)
  await runOn(first, 'node', 'update', '--availability', 'drain', worker)
  await until('the drained node to be empty', async () => {
    const filter = ['--filter', 'desired-state=running', '-q']
    return (await docker(first, 'node', 'ps', worker, ...filter)).stdout.trim() === ''
  })
  t.is(await runOn(first, 'service', 'rm', 'web'), 'web')
  t.regex((await docker(first, 'node', 'rm', worker)).stderr, /not down/)
  await runOn(second, 'swarm', 'leave')
  await until('the node that left to be down', async () => {
    return (await docker(first, 'node', 'rm', worker)).code === 0
  })
  t.regex((await docker(first, 'swarm', 'leave')).stderr, /participating as a manager/)
  t.regex(await runOn(first, 'swarm', 'leave', '--force'), /Node left the swarm/)
  t.regex(await runOn(first, 'info'), /Swarm: inactive/)
})
