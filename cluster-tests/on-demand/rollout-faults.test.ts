/** Disturbs a rollout of real executables: cut links, a killed leader and Ctrl-C. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { SKEIN, api, until, type Daemon } from '../../scripts/daemon-process.ts'
import type { NodePhase, RolloutJson } from '../../src/features/releases/api-types.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { trialFiles } from '../../src/setup/trials/trial-files.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { launchedProgram } from '../harness/launched-program.ts'
import { Operator } from '../harness/rollouts.ts'
import { testBuild } from '../harness/test-builds.ts'
import { WebhookReceiver } from '../harness/webhook-receiver.ts'

const [WORKER, OUTSIDE] = [3, 4]

async function untilPhase(manager: Daemon, name: string, phase: NodePhase): Promise<void> {
  const hasPhase = async (): Promise<boolean> => {
    const reply = (await api(manager.socket, 'GET', '/skein/rollout')) as { Rollout: RolloutJson }
    return reply.Rollout.Nodes.some(({ Name, Phase }) => Name === name && Phase === phase)
  }
  await until(`${name} to be ${phase}`, hasPhase, 120_000)
}

/** Presses Ctrl-C once `--watch` has printed something, and returns the exit code. */
async function interruptWatch({ socket }: Daemon): Promise<unknown> {
  const child = spawn(SKEIN, ['--host', `unix://${socket}`, 'swarm', 'upgrade', '--watch'])
  await once(child.stdout, 'data')
  child.kill('SIGINT')
  return (await once(child, 'exit'))[0]
}

testRequiring('namespaces')('a rollout survives cut links and a killed leader', async (t) => {
  const [current, release] = [await testBuild('current'), await testBuild('relabelled')]
  const programs = Array.from({ length: 4 }, () => launchedProgram(current.path))
  using hosts = new TestHosts('skt-F', '172.31.191', 5)
  const outside = TestHosts.inside(at(hosts.names, OUTSIDE))
  using receiver = await WebhookReceiver.start(at(hosts.addresses, OUTSIDE), outside)
  const settings = programs.map((program) => ({ program }))
  await using swarm = new HostSwarm(hosts, 4, settings)
  await swarm.start()
  await swarm.form(3)
  const [first, operator] = [swarm.node(0), new Operator(swarm)]
  await operator.expect(0, `alert add --for 1s --webhook ${receiver.origin}`)
  await operator.expect(0, 'trust init')
  await operator.expect(0, `trust sign --release ${release.path}`)
  const onTrial = () => programs.filter((one) => existsSync(trialFiles(one.executable).previous))
  let mostTrials = 0
  using _sampler = setInterval(() => (mostTrials = Math.max(mostTrials, onTrial().length)), 50)

  t.log('the worker is cut off during its fetch, and the leader dies during a trial')
  await Promise.all([
    operator.expect(0, `swarm upgrade --detach --monitor 3s --release ${release.path}`),
    untilPhase(first, 'n4', 'fetching').then(() => hosts.setLink(WORKER, 'down')),
  ])
  const [code] = await Promise.all([interruptWatch(first), untilPhase(first, 'n2', 'on-trial')])
  t.is(code, 130)
  await (await swarm.leader([first, swarm.node(2)])).kill('SIGKILL')
  await untilPhase(swarm.node(1), 'n2', 'upgraded')
  await Promise.all(swarm.daemons.filter(({ running }) => !running).map((node) => node.start()))
  const output = await operator.expect(0, 'swarm upgrade --watch')
  t.regex(output, /runs on 3 of 4 nodes[^]*upgraded when they return: n4/)

  t.log('the worker returns, and is cut off on trial')
  await operator.expect(0, 'swarm upgrade --retry --monitor 15s --trial-timeout 45s')
  hosts.setLink(WORKER, 'up')
  await untilPhase(first, 'n4', 'on-trial')
  hosts.setLink(WORKER, 'down')
  await until('the rollback', async () => onTrial().length === 0)
  hosts.setLink(WORKER, 'up')
  t.regex(await operator.expect(1, 'swarm upgrade --watch'), /n4 rolled back/)
  const { id } = await receiver.untilReceived({ status: 'firing', kind: 'upgrade-stopped' })

  const retry = 'swarm upgrade --retry --monitor 1s --trial-timeout 4m'
  t.regex(await operator.expect(0, retry), /runs on 4 of 4 nodes/)
  await receiver.untilReceived({ id, status: 'resolved' })
  t.is(mostTrials, 1)
})
