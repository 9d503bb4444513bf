/** Checks that reboots do not use up a service's restart attempts. */
import test from 'ava'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

/** A script that exits with 0 on SIGTERM, as many programs do. */
const EXITS_CLEANLY = 'trap "exit 0" TERM; while :; do sleep 1 & wait $!; done'

test.serial('a reboot counts as neither a task failure nor a completion', async (t) => {
  t.timeout(240_000)
  await using swarm = new TestSwarm(1, 97)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const node = swarm.node(0)
  const create = ['service', 'create', '--detach', '--restart-delay', '100ms']
  const [onceFlags, workerFlags] = [
    ['--name', 'once', '--restart-max-attempts', '1'],
    ['--name', 'worker', '--restart-condition', 'on-failure'],
  ]
  await skeinOk(node, ...create, ...onceFlags, IMAGE)
  await skeinOk(node, ...create, ...workerFlags, IMAGE, 'sh', '-c', EXITS_CLEANLY)
  await swarm.untilRunning(node, 2)
  for (const method of ['cutPower', 'shutDown'] as const) {
    await swarm[method](node)
    await node.start()
    // Count processes, because the API reports stale state at first.
    await until(
      'both containers to run',
      () => Promise.resolve(swarm.containerPids().length === 2),
      60_000,
    )
  }
  t.regex(
    await skeinOk(node, 'service', 'ps', '--no-trunc', 'worker'),
    /Shutdown .*task: its node was restarted or switched off/,
  )
})
