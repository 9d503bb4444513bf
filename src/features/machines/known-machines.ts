/**
 * Remembers the SSH address of each node, and keeps the contexts in step. The addresses are stored
 * per user, because they depend on that user's SSH configuration.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { hasErrno } from '../../base/errors.ts'
import { decodeSource } from '../../compose/source-text.ts'
import {
  DEFAULT_CONTEXT,
  configDirectory,
  readContexts,
  writeConfigFile,
  writeContexts,
} from '../../cli/client/contexts.ts'
import { CommandError, type CommandContext } from '../../cli/parser/command.ts'
import { withoutSocket } from './destination.ts'

type Environment = CommandContext['environment']

export interface KnownMachine {
  readonly nodeId: string
  readonly name: string
  /** `ssh://[USER@]HOST[:PORT]` */
  readonly host: string
  /** True once `machine rm` has started, so that it can continue once the node is removed. */
  readonly isLeaving?: boolean
}

/** Returns the machines of all swarms. @throws CommandError if the file is damaged */
export function knownMachines(environment: Environment): readonly KnownMachine[] {
  const path = machinesPath(environment)
  try {
    const { machines } = JSON.parse(decodeSource(readFileSync(path), path)) as {
      readonly machines: readonly KnownMachine[]
    }
    return [...machines]
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return []
    throw new CommandError(`${path}: cannot read the list of machines: ${String(error)}`, {
      cause: error,
    })
  }
}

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
  writeContexts(environment, { current, contexts: { ...contexts, [current]: saved } })
  return current
}

/**
 * Points the contexts of the machine `from` at `to`, or removes them if that is undefined. Returns
 * their names.
 */
export function moveContexts(
  environment: Environment,
  { from, to }: { readonly from: string; readonly to: string | undefined },
): readonly string[] {
  const stored = readContexts(environment)
  const contexts = new Map(Object.entries(stored.contexts))
  const moved = [...contexts].filter(([, { host }]) => withoutSocket(host) === from)
  if (moved.length === 0) return []
  for (const [name, context] of moved) {
    if (to === undefined) contexts.delete(name)
    else contexts.set(name, { ...context, host: to })
  }
  const current = contexts.has(stored.current) ? stored.current : DEFAULT_CONTEXT
  writeContexts(environment, { current, contexts: Object.fromEntries(contexts) })
  return moved.map(([name]) => name)
}

function machinesPath(environment: Environment): string {
  return join(configDirectory(environment), 'machines.json')
}

function writeMachines(environment: Environment, machines: readonly KnownMachine[]): void {
  writeConfigFile(machinesPath(environment), { machines })
}
