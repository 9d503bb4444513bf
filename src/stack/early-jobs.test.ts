import test from 'ava'
import { serviceSpec } from '../store/testing/fixtures.ts'
import { earlyJobWarning } from './early-jobs.ts'
import type { ServiceStep } from './steps.ts'

const step = (name: string, fields: object, rest: object = {}) =>
  ({
    name,
    spec: serviceSpec(name, 1, fields),
    dependencies: [],
    ...rest,
  }) as unknown as ServiceStep

test('a job is reported unless the deployment waits for the canaries before it', (t) => {
  const web = step('web', { Labels: { 'skein.update.first': 'node.id==a' } }, { current: {} })
  const job = (condition: string) =>
    step('migrate', { Mode: { ReplicatedJob: {} } }, { dependencies: [{ name: 'web', condition }] })
  const warning = (...steps: ServiceStep[]) =>
    earlyJobWarning(steps, { name: 'migrate', isDryRun: false }) ?? ''
  t.regex(warning(web, job('service_started')), /job migrate runs .* canaries of web, so the old/)
  t.is(warning(web, job('service_healthy')), '')
  t.is(warning({ ...web, current: undefined }, job('service_started')), '')
})
