/** Checks recovery with `--force-new-cluster` after most managers are permanently lost. */
import test from 'ava'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const SETTINGS =
  '{{with .Swarm.Cluster.Spec}}{{.EncryptionConfig.AutoLockManagers}} ' +
  '{{.Orchestration.TaskHistoryRetentionLimit}} {{.Raft.SnapshotInterval}}{{end}}'

test.serial(
  'the last surviving manager recovers the swarm with all its services and nodes',
  async (t) => {
    await using swarm = new TestSwarm(4, 96)
    await swarm.start()
    await swarm.form(3)
    await swarm.loadImage()
    const [first, lost, returning, worker] = [0, 1, 2, 3].map((index) => swarm.node(index)) as [
      ReturnType<TestSwarm['node']>,
      ReturnType<TestSwarm['node']>,
      ReturnType<TestSwarm['node']>,
      ReturnType<TestSwarm['node']>,
    ]
    await skeinOk(
      first,
      'service',
      'create',
      '--detach',
      '--name',
      'web',
      '--mode',
      'global',
      IMAGE,
    )
    await swarm.untilRunning(first, 4)
    const before = swarm.containerPids([first, worker])
    await Promise.all([lost.kill('SIGKILL'), returning.kill('SIGKILL')])

    const force = ['swarm', 'init', '--force-new-cluster']
    t.regex((await skein(worker, ...force)).stderr, /This node is not a swarm manager/)
    const refused = {
      'advertise-addr': '127.0.96.200',
      'listen-addr': '127.0.96.200',
      'default-addr-pool': '10.251.0.0/16',
      'default-addr-pool-mask-length': '26',
      'data-path-port': '5000',
      managers: '3',
      autolock: 'false',
    }
    for (const [flag, value] of Object.entries(refused)) {
      const { code, stderr } = await skein(first, ...force, `--${flag}=${value}`)
      t.true(code === 1 && stderr.includes(`--${flag}`), stderr)
    }
    t.regex(
      await skeinOk(first, ...force),
      /Swarm initialized: current node \(\w+\) is now a manager/,
    )
    t.regex(await skeinOk(first, 'service', 'ls'), /web +global/)
    await until('the lost managers to be down and demoted', async () => {
      const nodes = await swarm.nodes(first)
      const managers = nodes.filter((node) => node.ManagerStatus !== undefined)
      return (
        managers.length === 1 && nodes.filter((node) => node.Status.State === 'down').length === 2
      )
    })
    await skeinOk(first, 'service', 'update', '--detach', '--label-add', 'seen=alone', 'web')
    t.deepEqual(swarm.containerPids([first, worker]), before, 'the containers must keep running')

    await returning.start()
    await swarm.untilReady(first, 3)
    await until('the returning node to learn that it is a worker', async () => {
      return (await skein(returning, 'node', 'ls')).stderr.includes('not a swarm manager')
    })
    await skeinOk(first, 'node', 'promote', 'n3')
    await until('the returning node to be a manager again', async () => {
      return (await skein(returning, 'service', 'inspect', 'web')).stdout.includes(
        '"seen": "alone"',
      )
    })

    await skeinOk(first, 'swarm', 'update', '--snapshot-interval', '777')
    await returning.kill('SIGKILL')
    const options = ['--autolock', '--task-history-limit=0', '--availability=pause']
    const [key = 'no key'] = /SWMKEY-\S+/.exec(await skeinOk(first, ...force, ...options)) ?? []
    const state = async (): Promise<string[]> => [
      await skeinOk(first, 'info', '--format', SETTINGS),
      await skeinOk(first, 'node', 'inspect', 'self', '--format', '{{.Spec.Availability}}'),
      await skeinOk(first, 'swarm', 'unlock-key', '--quiet'),
    ]
    t.deepEqual(await state(), ['true 0 777', 'pause', key])
    const address = await skeinOk(first, 'node', 'inspect', 'self', '-f', '{{.ManagerStatus.Addr}}')
    // The docker CLI sends zero values for the settings that the user leaves out.
    const forced = await docker(first, ...force, '--advertise-addr', address)
    t.is(forced.code, 0, forced.stderr)
    t.deepEqual(await state(), ['true 0 777', 'pause', key])
    await skeinOk(first, ...force, '--availability=active')
    t.deepEqual(await state(), ['true 0 777', 'active', key])
    t.regex(
      await skeinOk(first, 'service', 'ls'),
      /web +global/,
      'recovery must also work with autolock enabled',
    )
  },
)
