/** Changes the list of machines, and keeps the contexts in step. */
import { DEFAULT_CONTEXT, readContexts, writeContexts } from '../../cli/client/contexts.ts'
import { knownMachines, withoutSocket, writeMachines } from '../../cli/client/machine-list.ts'
import type { KnownMachine } from '../../cli/client/machine-list.ts'
import type { CommandContext } from '../../cli/parser/command.ts'

type Environment = CommandContext['environment']

/** Replaces any earlier record of the same node or address. */
export function rememberMachine(environment: Environment, machine: KnownMachine): void {
  const others = knownMachines(environment).filter(
    ({ nodeId, host }) => nodeId !== machine.nodeId && host !== machine.host,
  )
  writeMachines(environment, [...others, machine])
}

export function forgetMachine(environment: Environment, host: string): void {
  const others = knownMachines(environment).filter((machine) => machine.host !== host)
  writeMachines(environment, others)
}

/**
 * Saves a context for `host`, makes it current and returns its name. It reuses a context that has
 * this address, and never overwrites one that has another.
 */
export function useContextFor(environment: Environment, host: string, wanted: string): string {
  const { contexts } = readContexts(environment)
  const isFree = (name: string): boolean =>
    name !== DEFAULT_CONTEXT && (!Object.hasOwn(contexts, name) || contexts[name]?.host === host)
  let current = wanted
  for (let number = 2; !isFree(current); number++) current = `${wanted}-${number}`
  const saved = contexts[current] ?? { host, description: 'Created by skein machine init' }
  // The swarm may be a new one, which the next command finds out.
  const reset = { ...saved, swarmId: undefined }
  writeContexts(environment, { current, contexts: { ...contexts, [current]: reset } })
  return current
}

/**
 * Points the contexts of the machine `from` at `to`, or removes them if that is undefined. Returns
 * their names. Other contexts lose the machine as a fallback.
 */
export function moveContexts(
  environment: Environment,
  { from, to }: { readonly from: string; readonly to: string | undefined },
): readonly string[] {
  const stored = readContexts(environment)
  const contexts = new Map(Object.entries(stored.contexts))
  const moved = [...contexts].filter(([, { host }]) => withoutSocket(host) === from)
  if (contexts.size === 0) return []
  for (const [name, context] of contexts) {
    const host = withoutSocket(context.host) === from ? to : context.host
    const fallbacks = context.fallbacks?.filter(
      (other) => other !== host && withoutSocket(other) !== from,
    )
    if (host === undefined) contexts.delete(name)
    else contexts.set(name, { ...context, host, fallbacks })
  }
  const current = contexts.has(stored.current) ? stored.current : DEFAULT_CONTEXT
  writeContexts(environment, { current, contexts: Object.fromEntries(contexts) })
  return moved.map(([name]) => name)
}
