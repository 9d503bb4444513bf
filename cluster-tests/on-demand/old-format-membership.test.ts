/**
 * Tests forced recovery and revocation in swarms that cannot switch to a newer format because some
 * nodes run an older release.
 */
import { testUnless } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

for (const release of ['0.1.0', '0.2.0', '0.4.0'] as const) {
  const program = earlierRelease(release)
  const oldTest = testUnless('need' in program ? program : undefined).serial

  oldTest(`${release} nodes with longer logs adopt a forced new cluster`, async (t) => {
    if ('need' in program) return
    const old = { program }
    await using swarm = new TestSwarm(4, 151, [old, {}, old, {}])
    await swarm.start()
    await swarm.form(3)
    await swarm.tolerateSlowStarts()
    await swarm.loadImage()
    const [first, survivor, third, worker] = [
      swarm.node(0),
      swarm.node(1),
      swarm.node(2),
      swarm.node(3),
    ]
    const create = ['service', 'create', '--detach', '--mode', 'global', '--name']
    await skeinOk(first, ...create, 'web', IMAGE)
    await swarm.untilRunning(survivor, 4)
    const before = swarm.containerPids().toSorted((a, b) => a - b)
    await survivor.kill('SIGKILL')
    await skeinOk(first, ...create, 'lost', IMAGE)
    await swarm.untilRunning(first, 7)
    await Promise.all([first.kill('SIGKILL'), third.kill('SIGKILL')])

    await survivor.start()
    await skeinOk(survivor, 'swarm', 'init', '--force-new-cluster')
    await Promise.all([first.start(), third.start()])
    await until('the containers of the lost service to be removed', () =>
      Promise.resolve(swarm.containerPids().length === 4),
    )
    t.deepEqual(
      swarm.containerPids().toSorted((a, b) => a - b),
      before,
    )
    await skeinOk(survivor, ...create, 'later', IMAGE)
    await swarm.untilRunning(survivor, 8)
    t.regex((await skein(first, 'node', 'ls')).stderr, /not a swarm manager/)
    t.regex(await skeinOk(worker, 'info'), /Swarm: active/)

    await skeinOk(survivor, 'node', 'promote', 'n1')
    await first.kill('SIGKILL')
    await first.start()
    await until('the old node to be a manager of the new cluster', async () => {
      return (await skein(first, 'service', 'ls')).stdout.includes('later')
    })
  })

  oldTest(`a leader running ${release} can be revoked`, async (t) => {
    if ('need' in program) return
    const old = { program }
    await using swarm = new TestSwarm(4, 151, [old, {}, old, old])
    await swarm.start()
    await swarm.form(3)
    const [current, third] = [swarm.node(1), swarm.node(2)]
    const token = (): Promise<string> => skeinOk(current, 'swarm', 'join-token', '-q', 'manager')
    const before = await token()
    await third.kill('SIGKILL')
    t.regex(
      (await skein(current, 'node', 'revoke', 'n1')).stderr,
      /managers are down: n3\..*--force/,
    )
    const output = await skeinOk(current, 'node', 'revoke', '--force', 'n1')
    t.regex(
      output,
      release === '0.1.0' ? /the node still has the root key/ : /Replaced the root key/,
    )
    t.not(await token(), before)
    await skeinOk(current, 'node', 'update', '--label-add', 'seen=alone', 'n2')
    await third.start()
    await until('the third manager to catch up', async () => {
      return (await skein(third, 'node', 'inspect', 'n2')).stdout.includes('"seen": "alone"')
    })
    t.is((await swarm.nodes(third)).length, 3)
  })
}
