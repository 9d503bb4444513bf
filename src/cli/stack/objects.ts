/** What the swarm has of a stack: objects carry its name in a label, whichever tool made them. */
import { NAMESPACE_LABEL } from '../../compose/stack-names.ts'
import { CommandError } from '../parser/command.ts'
import { filterQuery } from '../client/swarm-api.ts'
import type { FileJson, NetworkJson, ServiceJson, SwarmApi } from '../client/swarm-api.ts'

/** The two kinds of objects that appear as files in containers. */
export const FILE_KINDS = ['secrets', 'configs'] as const

/** The objects of a stack. */
export interface StackObjects {
  readonly services: readonly ServiceJson[]
  readonly networks: readonly NetworkJson[]
  readonly secrets: readonly FileJson[]
  readonly configs: readonly FileJson[]
}

/** Filters by what a member has, and the values of which it has one. */
type Filters = Readonly<Record<string, readonly string[]>>

/** Filters for what belongs to a stack, besides others. */
export function stackFilters(stack: string, others: Filters = {}): Filters {
  return { ...others, label: [...(others['label'] ?? []), `${NAMESPACE_LABEL}=${stack}`] }
}

export async function stackObjects(api: SwarmApi, stack: string): Promise<StackObjects> {
  const query = filterQuery(stackFilters(stack))
  const [services, networks, secrets, configs] = await Promise.all([
    api.services(query),
    api.networks(query),
    api.files('secrets', query),
    api.files('configs', query),
  ])
  return { services, networks, secrets, configs }
}

/** @throws CommandError for a name that no stack can have */
export function checkStackName(name: string): string {
  if (/^[A-Za-z0-9][\w.-]*$/.test(name)) return name
  throw new CommandError(
    `invalid stack name "${name}": it may have letters, digits, ".", "_" and "-", ` +
      'and begins with a letter or digit',
  )
}
