/** The route that runs a job, and the check of a job's cron expression. */
import { SwarmError } from '../../base/errors.ts'
import { runJob } from '../../control/commands/job-commands.ts'
import { isJob, iterationOf } from '../../control/orchestrator/service-mode.ts'
import { SCHEDULE_LABEL, SCHEDULE_OFF, cronExpression } from '../../store/specs/job-schedule.ts'
import { VOLUME_COPY_LABEL, invalidLabels } from '../../store/specs/service-labels.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { requireWriter } from '../access/manager.ts'
import { serviceAdmission } from '../admission/gates.ts'
import { json } from '../../http/reply.ts'
import { flag, parameter } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { findService } from '../lookup.ts'
import type { ApiComponents } from '../ports.ts'

export function runRoute(components: ApiComponents): Route {
  return route('POST', '/skein/services/{id}/run', 'change', async (request) => {
    const { store, change } = requireWriter(components, request)
    const { id, spec } = findService(store, parameter(request, 'id'))
    const admission = isJob(spec) ? await serviceAdmission(components, request) : undefined
    const { warnings: Warnings = [] } = (await admission?.admitStored(spec)) ?? {}
    const options = { nowMs: components.clock.wallMs(), replace: flag(request, 'replace') }
    let iteration = 0
    await change(() => {
      const service = findService(store, id)
      iteration = iterationOf(service) + 1
      return runJob(store, service, options)
    })
    return json({ ID: id, Iteration: iteration, ...(Warnings.length > 0 && { Warnings }) })
  })
}

/**
 * Checks what the table of labels cannot: the fields of a new cron expression.
 * @throws INVALID_ARGUMENT
 */
export async function assertValidCron(spec: ServiceSpec, current?: ServiceSpec): Promise<void> {
  for (const label of [...(isJob(spec) ? [SCHEDULE_LABEL] : []), VOLUME_COPY_LABEL]) {
    const expression = cronExpression(spec.Labels?.[label])
    const isNew = expression !== cronExpression(current?.Labels?.[label])
    if (expression === SCHEDULE_OFF || !isNew || invalidLabels(spec.Labels).has(label)) continue
    const { parseCron } = await import('../../formats/cron.ts')
    const parsed = parseCron({ expression, timezone: 'UTC' })
    if (typeof parsed !== 'string') continue
    const problem = `label ${label} "${expression}" is invalid: ${parsed}`
    throw new SwarmError('INVALID_ARGUMENT', `service "${spec.Name}": ${problem}`)
  }
}
