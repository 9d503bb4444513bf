/** `/skein/rollout`, a Skein extension: upgrades the nodes to a release of Skein. */
import * as z from 'zod'
import { isVersion } from '../../formats/semver.ts'
import { requireManager, requireWriter } from '../../api/access/manager.ts'
import { decode } from '../../http/decode.ts'
import { empty, json } from '../../http/reply.ts'
import { jsonBody } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../../api/components.ts'
import type { ReleaseComponents } from './feature.ts'

const requestBody = z.looseObject({
  Release: z
    .looseObject({
      Version: z.string().refine(isVersion, 'is not a version'),
      Digests: z.record(z.string(), z.string()),
    })
    .optional(),
  Retry: z.boolean().optional(),
  Skip: z.array(z.string()).optional(),
  TrialTimeoutMs: z.int().optional(),
  MonitorMs: z.int().optional(),
})

export function rolloutRoutes(components: ApiComponents & ReleaseComponents): readonly Route[] {
  const rollouts = () => {
    requireManager(components)
    return components.rollouts()
  }
  return [
    skeinRoute('GET /skein/rollout', 'read', async ({ signal }) =>
      json({ Rollout: (await (await rollouts()).progress(signal)) ?? null }),
    ),
    skeinRoute('POST /skein/rollout/plan', 'change', async (request) => {
      const body = decode(requestBody, await jsonBody(request))
      return json(await (await rollouts()).plan(body, request.signal))
    }),
    skeinRoute('POST /skein/rollout', 'change', async (request) => {
      const body = decode(requestBody, await jsonBody(request))
      await (await rollouts()).start(body, requireWriter(components, request), request.signal)
      return empty()
    }),
    skeinRoute('POST /skein/rollout/cancel', 'change', async (request) => {
      await (await rollouts()).cancel(requireWriter(components, request))
      return empty()
    }),
  ]
}
