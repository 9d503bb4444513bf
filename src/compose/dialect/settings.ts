/**
 * Parses the service keys that only Compose acts on. `stack deploy` accepts any value for the keys
 * that it ignores, so the schema of a file leaves them unchecked.
 */
import * as z from 'zod'
import { parseCpus } from '../../formats/quantity.ts'
import type { Path } from '../errors.ts'
import * as field from '../fields.ts'
import type { Service } from '../schema.ts'

/** Collects the findings of a translation, so that they can all be shown together. */
export interface Report {
  readonly refuse: (path: Path, message: string) => void
  readonly notice: (path: Path, message: string) => void
}

const schema = z
  .object({
    cgroup: z.enum(['host', 'private']),
    cpu_period: field.count,
    cpu_quota: field.integer,
    cpu_shares: field.count,
    cpus: z.string().refine((text) => parseCpus(text) >= 0, 'must be a number such as 0.5'),
    cpuset: field.text,
    domainname: field.text,
    ipc: z
      .string()
      .regex(
        /^(?:host|private|shareable|(?:service|container):.*)$/,
        'must be host, private or shareable',
      ),
    links: field.stringList,
    mem_limit: field.sizeOrUnlimited,
    mem_reservation: field.size,
    network_mode: field.text,
    pid: z.string().regex(/^(?:host|(?:service|container):.*)$/, 'must be host'),
    pids_limit: field.integer,
    platform: z.string().regex(/^\w+(?:\/[\w.-]+){0,2}$/, 'must be a platform such as linux/arm64'),
    security_opt: field.stringList,
    shm_size: field.size,
    uts: z.string().regex(/^host$/, 'must be host'),
    volumes_from: field.stringList,
  })
  .exactPartial()

export type ComposeService = Service & z.output<typeof schema>
export type ComposeServices = Readonly<Record<string, ComposeService>>

/** Leaves out invalid values after reporting them, and empty ones such as an unset variable's. */
export function parseSettings(service: Service, report: Report): ComposeService {
  const parsed: Record<string, unknown> = { ...service }
  for (const [key, type] of Object.entries(schema.shape)) {
    if (parsed[key] === undefined) continue
    const result = parsed[key] === '' ? undefined : type.safeParse(parsed[key])
    for (const issue of result?.error?.issues ?? []) {
      report.refuse([key, ...(issue.path as Path)], field.describeIssue(issue))
    }
    parsed[key] = result?.data
  }
  return parsed
}
