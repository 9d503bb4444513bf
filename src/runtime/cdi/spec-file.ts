/**
 * Parses a spec file of the Container Device Interface. The version is not checked. Instead, a
 * device is refused if it has an edit that this module does not know. Source: CDI `SPEC.md`, 1.0.
 */
import { parse as parseYaml } from 'yaml'
import * as z from 'zod'
import { errorText } from '../../base/errors.ts'

const absolutePath = z.string().startsWith('/')
const natural = z.int().nonnegative()
const variables = z.array(z.string().regex(/^[^=]+=/, 'must have the form NAME=VALUE'))

const deviceNode = z.strictObject({
  path: absolutePath,
  hostPath: absolutePath.optional(),
  type: z.enum(['b', 'c', 'u']).optional(),
  major: natural.optional(),
  minor: natural.optional(),
  fileMode: natural.optional(),
  permissions: z
    .string()
    .regex(/^(?:[rwm]*|none)$/)
    .optional(),
  uid: natural.optional(),
  gid: natural.optional(),
})

const mount = z.strictObject({
  hostPath: z.string().min(1),
  containerPath: absolutePath,
  type: z.string().optional(),
  options: z.array(z.string()).default([]),
})

const hook = z.strictObject({
  hookName: z.enum([
    'prestart',
    'createRuntime',
    'createContainer',
    'startContainer',
    'poststart',
    'poststop',
  ]),
  path: absolutePath,
  args: z.array(z.string()).optional(),
  env: variables.optional(),
  timeout: z.int().positive().optional(),
})

const containerEdits = z.strictObject({
  env: variables.default([]),
  deviceNodes: z.array(deviceNode).default([]),
  mounts: z.array(mount).default([]),
  hooks: z.array(hook).default([]),
  additionalGids: z.array(natural).default([]),
})

const specFile = z.object({
  cdiVersion: z.string(),
  kind: z.string().regex(/^[\w.-]+\/[\w.-]+$/, 'must have the form VENDOR/CLASS'),
  devices: z.array(
    z.object({ name: z.union([z.string(), natural]), containerEdits: z.unknown().optional() }),
  ),
  containerEdits: z.unknown().optional(),
})

export type ContainerEdits = z.infer<typeof containerEdits>

export interface CdiDevice {
  /** `VENDOR/CLASS=NAME`. */
  readonly name: string
  readonly file: string
  /**
   * The edits that the file's devices share, as one object for all of them, and then the device's
   * own. A string says why edits cannot be applied.
   */
  readonly edits: readonly (ContainerEdits | string)[]
}

/** Returns the devices that a file defines, or the reason why it is damaged. */
export function parseSpecFile(file: string, text: string): CdiDevice[] | string {
  let value: unknown
  try {
    // The vendors' tools use YAML 1.1, in which a mode such as 0660 is octal.
    value = file.endsWith('.json')
      ? JSON.parse(text, withoutNull)
      : parseYaml(text, withoutNull, { version: '1.1', logLevel: 'error' })
  } catch (error) {
    return errorText(error).replace(/:?\n.*/s, '')
  }
  const { data, error } = specFile.safeParse(value)
  if (error !== undefined) return issueText(error)
  const shared = parseEdits(data.containerEdits)
  return data.devices.map(({ name, containerEdits: own }) => {
    return { name: `${data.kind}=${name}`, file, edits: [shared, parseEdits(own)] }
  })
}

function withoutNull(_key: unknown, value: unknown): unknown {
  return value ?? undefined
}

function parseEdits(value: unknown = {}): ContainerEdits | string {
  const { data, error } = containerEdits.safeParse(value)
  return error === undefined ? data : issueText(error)
}

function issueText({ issues: [issue] }: z.ZodError): string {
  const message =
    issue?.code === 'unrecognized_keys'
      ? `Skein does not support ${issue.keys.join(', ')}`
      : issue?.message
  return [issue?.path.join('.'), message].filter(Boolean).join(': ')
}
