/** Machines go down and come back as often as they like: services do not run out of restarts. */
import test from 'ava'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

/** Ends with 0 when it is told to stop, as many programs do. */
const OBEDIENT = 'trap "exit 0" TERM; while :; do sleep 1 & wait $!; done'

test.serial('what its node did to a task is neither its failure nor its end', async (t) => {
  t.timeout(240_000)
  await using swarm = new TestSwarm(1, 97)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const node = swarm.node(0)
  const create = ['service', 'create', '--detach', '--restart-delay', '100ms']
  const [once, worker] = [
    ['--name', 'once', '--restart-max-attempts', '1'],
    ['--name', 'worker', '--restart-condition', 'on-failure'],
  ]
  await skeinOk(node, ...create, ...once, IMAGE)
  await skeinOk(node, ...create, ...worker, IMAGE, 'sh', '-c', OBEDIENT)
  await swarm.untilRunning(node, 2)
  for (const goDown of ['cutPower', 'shutDown'] as const) {
    await swarm[goDown](node)
    await node.start()
    // What the API says at first is from before.
    await until('both to run', () => Promise.resolve(swarm.containerPids().length === 2), 60_000)
  }
  t.regex(
    await skeinOk(node, 'service', 'ps', '--no-trunc', 'worker'),
    /Shutdown .*task: its node was restarted or switched off/,
  )
})
