/** Checks the cron expressions in a service's labels. */
import { SwarmError } from '../../base/errors.ts'
import { isJob } from '../../control/orchestrator/service-mode.ts'
import { SCHEDULE_LABEL, SCHEDULE_OFF, cronExpression } from '../../store/specs/job-schedule.ts'
import { VOLUME_COPY_LABEL, invalidLabels } from '../../store/specs/service-labels.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'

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
