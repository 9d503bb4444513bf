/** Checks recovery with `--force-new-cluster` after most managers are permanently lost. */
import test from 'ava'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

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

    await skeinOk(first, 'swarm', 'update', '--autolock')
    await returning.kill('SIGKILL')
    await skeinOk(first, ...force)
    t.regex(
      await skeinOk(first, 'service', 'ls'),
      /web +global/,
      'recovery must also work with autolock enabled',
    )
  },
)
