/** Tests autoscaling with real containers on two managers, and with both CLIs. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { Load } from '../harness/load.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const PREREQUISITES = ['docker', 'root', 'busybox', 'mounts', 'overlays'] as const
const scalingTest = testRequiring(...PREREQUISITES).serial

const PORT = 18_066
const POLICY = 'cpu:70%,min:2,max:4,interval:1s,warmup:1s'

const swarm = new TestSwarm(2, 66)
const [leader, follower] = [swarm.node(0), swarm.node(1)]

/** Writes a stack file with the given `deploy` settings, and returns the arguments to deploy it. */
function deploy(settings: object): string[] {
  const resources = { reservations: { cpus: '0.01' } }
  const web = { image: IMAGE, ports: [`${PORT}:80`], deploy: { resources, ...settings } }
  const path = join(swarm.directory, 'stack.yml')
  writeFileSync(path, JSON.stringify({ version: '3.8', services: { web } }))
  return ['stack', 'deploy', '--detach=true', '--compose-file', path, 'app']
}

const labels = { 'skein.autoscale': POLICY }

interface ServiceJson {
  readonly Version: { readonly Index: number }
  readonly Spec: { readonly Mode: { readonly Replicated: { readonly Replicas: number } } }
}

async function service(): Promise<ServiceJson> {
  return (await api(leader.socket, 'GET', '/services/app_web')) as ServiceJson
}

async function replicas(): Promise<number> {
  return (await service()).Spec.Mode.Replicated.Replicas
}

async function taskIds(): Promise<string[]> {
  return (await swarm.tasks(leader)).map(({ ID }) => ID).toSorted()
}

test.before(async () => {
  if (firstMissing(...PREREQUISITES) !== undefined) return
  await swarm.start()
  await swarm.form(2)
  await swarm.loadImage()
})

test.after.always(() => swarm[Symbol.asyncDispose]())

scalingTest('a bad label is refused', async (t) => {
  const bad = { 'skein.autoscale': 'cpu:70%,min:5,max:2' }
  const { code, stderr } = await docker(leader, ...deploy({ labels: bad }))
  t.not(code, 0)
  t.regex(stderr, /min \(5\) is greater than max \(2\)/)
})

scalingTest('a service under load grows, and every manager explains why', async (t) => {
  t.like(await docker(leader, ...deploy({ labels })), { code: 0 })
  await swarm.untilRunning(leader, 2)
  const before = await service()
  const load = new Load(leader.host, PORT, { clients: 4, pauseMs: 5 })
  t.teardown(() => load.stop())
  await swarm.untilRunning(leader, 4, 60_000)
  await load.stop()
  const explanation = await until('the follower to report a low load', async () => {
    const text = await skeinOk(follower, 'explain', 'app_web')
    return text.includes('scaling down to 2 if the load stays low') && text
  })
  t.log(explanation)
  t.regex(explanation, /Measured: +cpu at [\d.]+% \(average of 4 replicas/)
  t.regex(explanation, /to 4, because cpu at [\d.]+% \(target 70%\)/)
  t.regex(await skeinOk(follower, 'audit'), /autoscale +service app_web scaled from \d to 4: cpu/)
  // An update that was prepared before the decisions still succeeds, and keeps the count.
  const path = `/services/app_web/update?version=${before.Version.Index}`
  await api(leader.socket, 'POST', path, before.Spec)
  t.is(await replicas(), 4)
})

scalingTest('a redeploy with either CLI keeps the count and the tasks', async (t) => {
  const before = await taskIds()
  const plain = await docker(leader, ...deploy({ labels }))
  t.is(plain.code, 0)
  t.notRegex(plain.stdout + plain.stderr, /autoscaled/)
  const counted = await docker(leader, ...deploy({ labels, replicas: 2 }))
  t.regex(counted.stdout + counted.stderr, /app_web is autoscaled, .* 4 replicas instead of 2/)
  t.deepEqual([await replicas(), await taskIds()], [4, before])
  await skeinOk(leader, ...deploy({ labels, replicas: 2 }))
  const dryRun = await skein(leader, ...deploy({ labels, replicas: 3 }), '--dry-run')
  t.regex(dryRun.stdout, /No changes/i)
  t.deepEqual([await replicas(), await taskIds()], [4, before])
})

scalingTest('removing the label keeps the count', async (t) => {
  t.like(await docker(leader, ...deploy({})), { code: 0 })
  t.is(await replicas(), 4)
  t.notRegex(await skeinOk(leader, 'explain', 'app_web'), /Autoscaled/)
})
