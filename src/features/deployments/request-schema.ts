/** Checks the outline of a submitted deployment. Each spec is validated by its own step. */
import * as z from 'zod'
import type { DeploymentRequestJson } from '../../api/stacks/deployment-json.ts'
import { errorText, invalidArgument } from '../../base/errors.ts'
import { readBody, type ApiRequest } from '../../http/request.ts'

/** Secrets and configs are sent in Base64, even if they are unchanged. */
const BODY_BYTES_MAX = 128 * 1024 * 1024

const names = z.array(z.string())
const strings = z.record(z.string(), z.string())
const named = { Key: z.string(), Name: z.string(), Location: z.string() }
const spec = z.looseObject({ Name: z.string() })
const serviceSpec = spec.extend({
  TaskTemplate: z.looseObject({ ContainerSpec: z.looseObject({ Image: z.string() }) }),
})
const condition = z.enum(['service_started', 'service_healthy', 'service_completed_successfully'])

const service = z.object({
  ...named,
  Spec: serviceSpec,
  Base: serviceSpec.optional(),
  DefaultLabels: strings,
  Dependencies: z.array(z.object({ name: z.string(), condition })),
  Query: strings,
  RegistryAuth: z.string().optional(),
  KeepsImage: z.boolean(),
  Uploads: names,
})

const file = z.object({
  ...named,
  Kind: z.enum(['secrets', 'configs']),
  Spec: spec.extend({ Data: z.string(), Labels: strings }).optional(),
})

/** Unknown fields are rejected, because a misspelt `Stack` would make the request a rollback. */
const schema = z.strictObject({
  Waits: z.enum(['all', 'gates', 'none']),
  TimeoutMs: z.number().nonnegative(),
  Detached: z.boolean().optional(),
  Unattended: z.boolean().optional(),
  Bundle: z.string().optional(),
  Undoes: z.string().optional(),
  Stack: z
    .object({
      Compose: z.boolean(),
      Prune: z.boolean(),
      Spared: names,
      EditedFrom: names.optional(),
      Rotate: z.enum(['1', 'changed']).optional(),
      KeepsLabels: z.boolean(),
      Networks: z.array(z.object({ ...named, Spec: spec.optional() })),
      Files: z.array(file),
      Stages: z.array(z.array(service)),
    })
    .optional(),
})

/** @throws INVALID_ARGUMENT */
export async function readRequest(request: ApiRequest): Promise<DeploymentRequestJson> {
  const bytes = await readBody(request.body, BODY_BYTES_MAX)
  try {
    return schema.parse(JSON.parse(Buffer.from(bytes).toString())) as DeploymentRequestJson
  } catch (error) {
    const [issue] = error instanceof z.ZodError ? error.issues : []
    const problem = issue ? [...issue.path, ` ${issue.message}`].join('.') : errorText(error)
    throw invalidArgument(`request body: ${problem}`)
  }
}
