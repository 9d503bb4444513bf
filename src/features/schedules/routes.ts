/** The route that runs a job. */
import { flooredTimeMs } from '../../base/clock.ts'
import { runJob } from '../../control/commands/job-commands.ts'
import { isJob, iterationOf } from '../../control/model/service-mode.ts'
import { requireWriter } from '../../api/access/manager.ts'
import { serviceAdmission } from '../../api/admission/gates.ts'
import { json } from '../../http/reply.ts'
import { flag, parameter } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { findService } from '../../api/lookup.ts'
import type { ApiComponents } from '../../api/components.ts'

export function jobRoutes(components: ApiComponents): readonly Route[] {
  const run = skeinRoute('POST /skein/services/{id}/run', 'change', async (request) => {
    const { store, change } = requireWriter(components, request)
    const { id, spec } = findService(store, parameter(request, 'id'))
    const admission = isJob(spec) ? await serviceAdmission(components, request) : undefined
    const { warnings: Warnings = [] } = (await admission?.admitStored(spec)) ?? {}
    const options = { nowMs: flooredTimeMs(components.clock), replace: flag(request, 'replace') }
    let iteration = 0
    await change(() => {
      const service = findService(store, id)
      iteration = iterationOf(service) + 1
      return runJob(store, service, options)
    })
    return json({ ID: id, Iteration: iteration, ...(Warnings.length > 0 && { Warnings }) })
  })
  return [run]
}
