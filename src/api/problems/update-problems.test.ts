import test from 'ava'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { withImage } from '../../control/testing/specs.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { ServiceHealthCache } from './service-health-cache.ts'
import { CanaryFixture } from '../../control/testing/canary-fixture.ts'
import { updateHealth } from './update-problems.ts'

for (const isLate of [false, true]) {
  test(`a service has not converged during ${isLate ? 'a late' : 'its'} download`, async (t) => {
    const swarm = new FakeSwarm()
    await swarm.start(2)
    const cache = new ServiceHealthCache(swarm)
    const id = swarm.createService(serviceSpec('web', 1, { Mode: { Global: {} } }))
    await swarm.settle(1_000, 100)
    if (isLate) swarm.unreachable.add('n1')
    else swarm.behaviours.set('web:2', 'wait')
    await swarm.settle(15_000, 500)
    swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
    await swarm.settle(15_000, 500)
    swarm.behaviours.set('web:2', 'wait')
    swarm.unreachable.clear()
    await swarm.settle(5_000, 500)
    const Reason = `not yet updated on ${isLate ? '' : 'host-n0 and '}host-n1`
    const problems = [{ Kind: 'update-outstanding', Reason, Intended: true }]
    t.like(cache.services(), [{ isConverged: false, problems }])
    swarm.behaviours.clear()
    await swarm.settle(15_000, 500)
    t.like(cache.services(), [{ isConverged: true }])
    t.deepEqual(cache.services()[0]?.problems, [])
  })
}

test('the advice for a paused rollback is not another rollback', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  const id = swarm.createService(withImage(serviceSpec('web'), 'web:1'))
  await swarm.settle(500)
  swarm.behaviours.set('web:1', 'fail').set('web:2', 'fail')
  for (const isRollback of [false, true]) {
    swarm.updateService(id, (spec) => withImage(spec, 'web:2'), isRollback)
    await swarm.settle(500)
  }
  const problem = new ServiceHealthCache(swarm).services()[0]?.problems[0]
  t.regex(problem?.Reason ?? '', /^rollback paused/)
  t.regex(problem?.Advice ?? '', /^fix the cause and update again;/)
})

test('waiting for promotion is intended, but an offline canary is a problem', async (t) => {
  const web = await new CanaryFixture().start({}, { Mode: { Global: {} } })
  const health = () => updateHealth(web.swarm.store, web.swarm.service(web.id))
  await web.deploy('web:2')
  t.like(health(), {
    isConverged: false,
    problems: [{ Kind: 'update-outstanding', Intended: true }],
  })
  web.swarm.unreachable.add('n2')
  await web.run(12)
  t.like(health().problems, [{ Kind: 'canary-blocked', Intended: undefined }])
})
