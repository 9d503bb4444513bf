/** Tests the commands on autoscaled services. The tests propose the autoscaler's decisions. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { ApiFeature } from '../../api/feature.ts'
import { defined } from '../../base/assert.ts'
import { replicasOf } from '../../control/model/service-mode.ts'
import { manager, runInProcess } from '../../cli/testing/skein.ts'
import { explainAutoscaling } from './explanation.ts'

const LABEL = 'skein.autoscale=cpu:70%,min:2,max:10'

/** The feature with a leader that has not measured anything. */
const UNMEASURED: ApiFeature = {
  explainService: async (store, service) => ({
    Autoscaling: await explainAutoscaling(store, service, () => Promise.resolve(undefined)),
  }),
}

async function setUp(t: ExecutionContext) {
  const fixture = await manager({ features: [UNMEASURED] })
  t.teardown(() => fixture.close())
  const { store, proposer } = fixture.swarm
  const type = (line: string, ...more: readonly string[]) =>
    runInProcess([...line.split(' '), ...more], { SKEIN_HOST: `unix://${fixture.socketPath}` })
  const web = () => defined(store.find('services', 'name', 'web')[0], 'service')
  const count = () => replicasOf(web().spec)
  const decide = async (to: number, { id, spec, specVersion } = web()) => {
    const loads = [{ resource: 'cpu', percent: 140, targetPercent: 70 } as const]
    const decision = { from: replicasOf(spec), to, loads, reason: 'cpu at 140% (target 70%)' }
    const origin = { user: '', command: 'autoscale', nodeId: fixture.swarm.status().nodeId }
    await proposer.propose([{ type: 'scaleService', id, specVersion, decision }], { origin })
  }
  return { type, web, count, decide }
}

const INVALID_CASES: readonly (readonly [label: string, flags: string, message: RegExp])[] = [
  ['', '', /a cpu or memory target is required/],
  ['cpu=70%,max=3', '', /"cpu=70%" is not KEY:VALUE/],
  ['cpu:70% max:3', '', /separate settings with commas/],
  ['cpu:70,max:3', '', /cpu must be a percentage/],
  ['cpu:0%,max:3', '', /cpu must be a percentage/],
  ['cpu:70%', '', /max is required/],
  ['disk:70%,max:3', '', /"disk" is not a setting; use cpu, memory, min, max/],
  ['cpu:70%,max:3,MAX:4', '', /max is given twice/],
  ['cpu:70%,min:4,max:3', '', /min \(4\) is greater than max \(3\)/],
  ['cpu:70%,min:0,max:3', '', /min must be at least 1/],
  ['cpu:70%,max:10001', '', /max must be a whole number from 1 to 10000/],
  ['cpu:70%,max:3,interval:10ms', '', /interval must be a duration from 1s/],
  ['memory:70%,max:3', '', /set --reserve-memory or --limit-memory/],
  ['cpu:95%,max:3', ' --limit-cpu 0.5', /would never add a replica.*use cpu:90% or less/],
  ['cpu:70%,max:3', ' --mode global', /cannot be used in global mode/],
  ['cpu:70%,max:3', ' --mode replicated-job', /cannot be used in replicated-job mode/],
  ['cpu:70%,max:3', ' --mount source=db,target=/db', /node-local volume db/],
]

test('a policy that cannot work is refused at create and update', async (t) => {
  const { type } = await setUp(t)
  for (const [label, flags, message] of INVALID_CASES) {
    const line = `service create -d --name web${flags} --label`
    const { exitCode, err } = await type(line, `skein.autoscale=${label}`, 'web:1')
    t.is(exitCode, 1, label)
    t.regex(err, message)
  }
  const flags = '--limit-memory 64m --mount source=maps,target=/maps,readonly'
  const label = 'skein.autoscale= Memory : 80 % , MAX:3,'
  t.like(await type(`service create -d --name web ${flags} --label`, label, 'web:1'), { err: '' })
  t.regex((await type('service update -d --limit-memory 0 web')).err, /no memory reservation/)
})

test('host ports and partition contracts cause warnings', async (t) => {
  const { type } = await setUp(t)
  const flags = '-p mode=host,published=80,target=80 --label skein.partition=single'
  const { exitCode, err } = await type(`service create -d ${flags} --label ${LABEL} web:1`)
  t.is(exitCode, 0)
  t.regex(err, /cannot reach max:10 on 1 node, because a port in host mode/)
  t.regex(err, /single applies to each replica, so up to 10 copies/)
})

test('the count is brought into the range, and cannot be set by hand', async (t) => {
  const { type, count } = await setUp(t)
  t.like(await type(`service create -d --name web --label ${LABEL} web:1`), { err: '' })
  t.is(count(), 2)
  for (const line of ['service scale -d web=5', 'service update -d --replicas 5 web']) {
    const { exitCode, err } = await type(line)
    t.is(exitCode, 1)
    t.regex(err, /web is autoscaled, so .* 2 replicas instead of 5; change min and max/)
  }
  await type('service update -d --label-add skein.autoscale=cpu:70%,min:4,max:6 web')
  t.is(count(), 4)
  await type('service update -d --label-rm skein.autoscale web')
  t.is(count(), 4)
  await type('service scale -d web=20')
  const { err } = await type(`service update -d --label-add ${LABEL} web`)
  t.regex(err, /10 replicas instead of 20/)
  t.is(count(), 10)
})

test('a rollback restores the spec from before a decision, but not its count', async (t) => {
  const { type, web, count, decide } = await setUp(t)
  await type(`service create -d --name web --label ${LABEL} web:1`)
  await type('service update -d --label-add version=2 web')
  await decide(4)
  t.is((await type('service rollback -d web')).exitCode, 0)
  t.deepEqual([web().spec.Labels?.['version'], count()], [undefined, 4])
})

test('a decision is rejected if the spec or the count has changed', async (t) => {
  const { type, web, decide } = await setUp(t)
  await type(`service create -d --name web --label ${LABEL} web:1`)
  const beforeUpdate = web()
  await type('service update -d --label-add version=2 web')
  await t.throwsAsync(decide(4, beforeUpdate), { code: 'OUT_OF_SEQUENCE' })
  const beforeDecision = web()
  await decide(3)
  await t.throwsAsync(decide(4, beforeDecision), { code: 'OUT_OF_SEQUENCE' })
})

test('explain and audit show the policy and each decision', async (t) => {
  const { type, decide } = await setUp(t)
  await type(`service create -d --name web --reserve-cpu 0.01 --label ${LABEL} web:1`)
  await decide(4)
  const { out } = await type('explain web')
  t.regex(out, /Autoscaled between 2 and 10 replicas:\n/)
  t.regex(out, /Target: +cpu at 70% of the reservation \(0.01 cores\)\n/)
  t.regex(out, /Timing: +interval 15s, warmup 30s, down-delay 5m\n/)
  t.regex(out, / ago: from 2 to 4, because cpu at 140% \(target 70%\)\n/)
  const audit = 'audit --filter command=autoscale'
  t.regex((await type(audit)).out, /service web scaled from 2 to 4: cpu at 140% \(target 70%\)/)
  t.like(JSON.parse((await type(`${audit} --json`)).out), {
    Changes: [{ Name: 'web', Members: ['Replicas'] }],
    Scaling: { From: 2, To: 4, Loads: [{ Resource: 'cpu', Percent: 140, TargetPercent: 70 }] },
  })
})
