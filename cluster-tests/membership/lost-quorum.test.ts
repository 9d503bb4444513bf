/** Checks commands without a quorum, and recovery with `--force-new-cluster`. */
import test from 'ava'
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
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

test.serial(
  'without a quorum, commands find the container that runs on this node now',
  async (t) => {
    await using swarm = new TestSwarm(2, 96)
    await swarm.start()
    await swarm.form(2)
    await swarm.loadImage()
    const node = swarm.node(0)
    const ok = (command: string): Promise<string> => skeinOk(node, ...command.split(' '))
    const create = 'service create --detach --name web --replicas 2 --replicas-max-per-node 1'
    const script = ['sh', '-c', 'echo started $TASK; exec sleep 1000']
    const flags = ['--restart-delay=0s', '--env=TASK={{.Task.ID}}', IMAGE]
    await skeinOk(node, ...create.split(' '), ...flags, ...script)
    await swarm.untilRunning(node, 2)
    await swarm.node(1).kill('SIGKILL')
    const localId = async (): Promise<string> =>
      (await ok('ps --filter node=n1 --quiet --no-trunc')).trim()
    const first = await localId()
    await ok(`kill ${first}`)
    const id = await until('exec to reach the successor', async () => {
      const [, task] = /TASK=(\w+)/.exec(await ok('exec web env')) ?? []
      return task !== first && task
    })
    t.is(await localId(), id)
    t.is((await ok('inspect --type container --format {{.Id}} web')).trim(), id)
    t.regex(await ok('cp web:/etc/hostname -'), new RegExp(id.slice(0, 12)))
    const rows = await ok(
      'service ps --no-trunc --format {{.ID}}:{{.DesiredState}}:{{.CurrentState}} web',
    )
    t.regex(rows, new RegExp(`${id}:Running:Running[^]*${first}:Shutdown:Failed`))
    const [, slot] = /web\.(\d)/.exec(await ok('ps --filter node=n1 --format {{.Names}}')) ?? []
    t.is(await ok(`logs --raw web.${slot}`), `started ${id}`)
    // The other node's log is missing, so the command fails after it has printed these.
    const { stdout } = await skein(node, 'service', 'logs', '--raw', 'web')
    t.is(stdout, `started ${first}\nstarted ${id}\n`)
    const checked = await api(node.socket, 'POST', `/skein/port-forward/${id}/check`)
    t.deepEqual(checked, { Task: `web.${slot}`, Node: 'n1' })
  },
)
