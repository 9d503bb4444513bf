/** Describes a stack, and plans and deploys a posted stack file as `skein stack deploy` would. */
import * as z from 'zod'
import { invalidArgument } from '../../base/errors.ts'
import { readOnly } from '../../http/callers.ts'
import { requireManager } from '../access/manager.ts'
import { redactReply } from '../access/reader-view.ts'
import { jsonStream } from '../../http/progress-stream.ts'
import { json } from '../../http/reply.ts'
import { jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { RouteComponents } from '../components.ts'
import type { StackRequest, StackTarget } from './interfaces.ts'
import { STACK_BYTES_MAX } from './stack-json.ts'
import type { StackPlanJson } from './plan-json.ts'

/** Unknown fields are rejected, because a misspelt one would silently deploy something else. */
const bodySchema = z.strictObject({
  Content: z.string(),
  Variables: z.record(z.string(), z.string()).exactOptional(),
  Prune: z.boolean().exactOptional(),
  Compose: z.boolean().exactOptional(),
  Base: z.string().exactOptional(),
})

/** A plan needs write access for the same reason as any other dry run. */
export function stackRoutes(components: RouteComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/stacks/{name}/definition', 'read', async (request) => {
      requireManager(components)
      return json(await components.stacks.describe(targetOf(components, request)))
    }),
    skeinRoute('POST /skein/stacks/{name}/plan', 'change', async (request) => {
      const posted = await readRequest(components, request)
      // The plan is shown in browsers, so it is masked for every caller.
      return redactReply(
        readOnly(request.caller),
        json<StackPlanJson>(await components.stacks.plan(posted)),
      )
    }),
    skeinRoute('POST /skein/stacks/{name}/deploy', 'change', async (request) => {
      const posted = await readRequest(components, request)
      return await jsonStream((lines) =>
        components.stacks.deploy(posted, (line) => lines.write(line)),
      )
    }),
  ]
}

/** @throws NOT_MANAGER, INVALID_ARGUMENT */
async function readRequest(
  components: RouteComponents,
  request: ApiRequest,
): Promise<StackRequest> {
  requireManager(components)
  const result = bodySchema.safeParse(await jsonBody(request))
  if (!result.success) {
    const shape = '{"Content": "…", "Variables": {"NAME": "…"}, "Prune": false}'
    throw invalidArgument(`request body: expected ${shape}; only Content is required`)
  }
  const body = result.data
  if (body.Base !== undefined && body.Compose === true) {
    const message = "request body: an edited definition follows Swarm's rules; omit Compose or Base"
    throw invalidArgument(message)
  }
  checkSize('the stack file', body.Content)
  checkSize('the stack file', body.Base ?? '')
  checkSize(
    'the list of variables',
    Object.entries(body.Variables ?? {})
      .flat()
      .join(''),
  )
  return { ...body, ...targetOf(components, request) }
}

function targetOf(components: RouteComponents, request: ApiRequest): StackTarget {
  // Without a way to identify callers, everyone who can connect has full access.
  const { caller = { user: '', access: 'change' }, signal } = request
  const name = parameter(request, 'name')
  return { name, signal, connect: () => components.connect(caller) }
}

function checkSize(subject: string, text: string): void {
  if (Buffer.byteLength(text) <= STACK_BYTES_MAX) return
  const message = `${subject} is larger than ${STACK_BYTES_MAX / 1024} KiB; use skein stack deploy`
  throw invalidArgument(message)
}
