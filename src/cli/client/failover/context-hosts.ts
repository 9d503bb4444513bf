/**
 * The hosts through which a context can reach its swarm, and what earlier commands learned about
 * them. Roles change without this user's knowledge, so the managers are not stored in the context.
 * Each command notes their node IDs, and the list of machines supplies the addresses.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { errorText, hasErrno } from '../../../base/errors.ts'
import { CommandError, type CommandContext } from '../../parser/command.ts'
import { configDirectory, readContexts, writeConfigFile, writeContexts } from '../contexts.ts'
import type { HostContext } from '../contexts.ts'
import { knownMachines, withoutSocket, type KnownMachine } from '../machine-list.ts'

/** The time after a failure during which a host is tried last. */
const FAILURE_MEMORY_MS = 600_000

/** How many machines are tried that are not known as managers, in case they have been promoted. */
const OTHER_MACHINES_MAX = 5

export interface Failure {
  readonly reason: string
  readonly atMs: number
}

/** A context's entry in `managers.json`. It only affects the order in which hosts are tried. */
interface Notes {
  readonly managerIds: readonly string[]
  /** By host. */
  readonly failures: Readonly<Record<string, Failure>>
}

type Components = Pick<CommandContext, 'environment' | 'console' | 'now'>

export class ContextHosts {
  readonly name: string
  readonly #components: Components
  readonly #machines: readonly KnownMachine[]
  #context: HostContext
  #notes: Notes

  constructor(components: Components, name: string, context: HostContext) {
    this.name = name
    this.#components = components
    this.#context = context
    this.#machines = context.host.startsWith('ssh:') ? readMachines(components) : []
    this.#notes = { managerIds: [], failures: {}, ...this.#readNotes()[name] }
  }

  /** The context's own host, on which node-local commands run. */
  get first(): string {
    return this.#context.host
  }

  /** Whether a command has reached a manager through this context, and noted its swarm. */
  get hasSeenSwarm(): boolean {
    return this.#context.swarmId !== undefined
  }

  /** Whether the user named several hosts. */
  get isList(): boolean {
    return (this.#context.fallbacks ?? []).length > 0
  }

  /** Whether any other host is known, even one that may turn out to be in another swarm. */
  get mayHaveOthers(): boolean {
    return this.isList || this.#machines.some(({ host }) => host !== withoutSocket(this.first))
  }

  /** How to recognise the swarm: by its ID, or else by a node that it must have. */
  get identity(): { readonly swarmId: string | undefined; readonly nodeId: string | undefined } {
    const own = this.#machines.find(({ host }) => host === withoutSocket(this.first))
    return { swarmId: this.#context.swarmId ?? own?.swarmId, nodeId: own?.nodeId }
  }

  /** Returns the hosts other than the first, the likeliest managers first. */
  fallbacks(): string[] {
    const { swarmId, nodeId } = this.identity
    // The list of machines may be out of date, so the hosts that the user named define the swarm.
    const isIdentified = this.hasSeenSwarm || (!this.isList && nodeId !== undefined)
    const { managerIds } = this.#notes
    const others = this.#machines
      .filter((machine) => isIdentified && machine.swarmId === swarmId)
      .flatMap((machine) => (managerIds.includes(machine.nodeId) ? [] : machine.nodeId))
      .slice(0, OTHER_MACHINES_MAX)
    const known = this.addressesOf([...(isIdentified ? managerIds : []), ...others])
    return [...(this.#context.fallbacks ?? []), ...known]
  }

  /** Returns the known addresses of nodes, except those that the context names itself. */
  addressesOf(nodeIds: readonly string[]): string[] {
    const named = new Set([this.first, ...(this.#context.fallbacks ?? [])].map(withoutSocket))
    return nodeIds
      .flatMap((id) => this.#machines.filter(({ nodeId }) => nodeId === id))
      .flatMap(({ host, daemonHost = host }) => (named.has(host) ? [] : daemonHost))
  }

  /** Returns all hosts in the order in which to try them. */
  ordered(): string[] {
    const rank = (host: string): number => Number(this.recentFailure(host) !== undefined)
    return [this.first, ...this.fallbacks()].toSorted((a, b) => rank(a) - rank(b))
  }

  recentFailure(host: string): Failure | undefined {
    // The first host of a new or updated context defines its swarm, so it must be asked first.
    const failure = this.hasSeenSwarm ? this.#notes.failures[host] : undefined
    const ageMs = this.#components.now() - (failure?.atMs ?? -Infinity)
    return ageMs >= 0 && ageMs < FAILURE_MEMORY_MS ? failure : undefined
  }

  /** Records which host answered for the swarm, and why others were passed over. */
  remember(
    found: { readonly host: string; readonly swarmId: string; readonly managerIds: string[] },
    reasons: ReadonlyMap<string, string>,
  ): void {
    const { host, swarmId, managerIds } = found
    const atMs = this.#components.now()
    const recent = Object.entries(this.#notes.failures).filter(([key]) => this.recentFailure(key))
    const added = [...reasons].map(([key, reason]) => [key, { reason, atMs }] as const)
    const failures = Object.fromEntries([...recent, ...added].filter(([key]) => key !== host))
    const notes = { managerIds: managerIds.toSorted(), failures }
    this.#save(swarmId, notes)
  }

  /**
   * Records that a command has succeeded on the first host, so that the next one goes there too.
   * If that host has entered a swarm, it defines the context's swarm again.
   */
  rememberFirst({ hasEnteredSwarm }: { readonly hasEnteredSwarm: boolean }): void {
    const { [this.first]: _recovered, ...failures } = this.#notes.failures
    this.#save(hasEnteredSwarm ? undefined : this.#context.swarmId, { ...this.#notes, failures })
  }

  #save(swarmId: string | undefined, notes: Notes): void {
    try {
      if (swarmId !== this.#context.swarmId) this.#saveSwarmId(swarmId)
      if (!isDeepStrictEqual(notes, this.#notes)) this.#saveNotes(notes)
    } catch (error) {
      // A read-only configuration directory is common in CI, and only makes commands slower.
      if (hasErrno(error, 'EACCES', 'EPERM', 'EROFS')) return
      const problem = `cannot save the managers of context "${this.name}": ${errorText(error)}`
      this.#components.console.writeError(`WARNING: ${problem}\n`)
    }
  }

  #saveSwarmId(swarmId: string | undefined): void {
    this.#context = { ...this.#context, swarmId }
    const { environment } = this.#components
    const stored = readContexts(environment)
    const current = stored.contexts[this.name]
    // Another command may have changed or removed the context in the meantime.
    if (current?.host !== this.first) return
    const contexts = { ...stored.contexts, [this.name]: { ...current, swarmId } }
    writeContexts(environment, { ...stored, contexts })
  }

  #saveNotes(notes: Notes): void {
    this.#notes = notes
    writeConfigFile(this.#notesPath(), { ...this.#readNotes(), [this.name]: notes })
  }

  #readNotes(): Readonly<Record<string, Notes>> {
    try {
      return { ...(JSON.parse(readFileSync(this.#notesPath(), 'utf8')) as Record<string, Notes>) }
    } catch (error) {
      // The next command that reaches a manager writes the file again.
      if (error instanceof SyntaxError || hasErrno(error, 'ENOENT', 'EACCES')) return {}
      throw error
    }
  }

  #notesPath(): string {
    return join(configDirectory(this.#components.environment), 'managers.json')
  }
}

/** A damaged list of machines must not stop commands that can do without it. */
function readMachines({ environment, console }: Components): readonly KnownMachine[] {
  try {
    return knownMachines(environment).filter(({ isLeaving }) => isLeaving !== true)
  } catch (error) {
    if (!(error instanceof CommandError)) throw error
    console.writeError(`WARNING: ${error.message}\n`)
    return []
  }
}
