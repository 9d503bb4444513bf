/** Invariants that are checked for every applied command and every restored snapshot. */
import type { Index } from '../../../core/log/entry.ts'
import type { CommittedEntry } from '../../../runtime/interfaces.ts'
import type { GlobalLog } from './global-log.ts'
import type { Command, RegisterMachine } from '../environment/register-machine.ts'
import { RestoreChecks } from './restore-checks.ts'
import type { Verdict } from './verdict.ts'

interface Version {
  readonly index: Index
  readonly value: number
}

/**
 * Checks that the state machines agree. The first one to apply an entry defines the state that all
 * others must reach at that index.
 */
export class MachineChecks {
  readonly #verdict: Verdict
  readonly #log: GlobalLog
  readonly restores: RestoreChecks
  /** Indexes at which an external state was restored. */
  readonly #externalRestoreIndexes = new Set<Index>()
  /** State hash after each command. */
  readonly #hashes = new Map<Index, number>()
  readonly #versions = new Map<number, Version[]>()
  /** Log index of each command, by ID. */
  readonly #indexes = new Map<number, Index>()
  /** Commands that were reported to a client as having had no effect. */
  readonly #rejected = new Set<number>()

  constructor(verdict: Verdict, log: GlobalLog) {
    this.#verdict = verdict
    this.#log = log
    this.restores = new RestoreChecks(verdict)
  }

  onApply(node: string, entry: CommittedEntry, command: Command, machine: RegisterMachine): void {
    const { index } = entry
    this.#verdict.mix(index * 3 + command.id)
    if (!this.#log.isCommitted({ ...entry, type: 'normal' })) {
      this.#verdict.fail('state-machine-safety', `${node} applied an uncommitted entry at ${index}`)
    }
    const expectedHash = this.#hashes.get(index)
    if (expectedHash === undefined) this.#onFirstApply(index, command, machine)
    else if (expectedHash !== machine.hash) {
      this.#verdict.fail(
        'state-machine-safety',
        `${node} has a different state after entry ${index}`,
      )
    }
  }

  onRestore(node: string, index: Index, machine: RegisterMachine): void {
    const last = this.lastCommand(index)
    const expected = last === 0 ? 0 : this.#hashes.get(last)
    if (expected === machine.hash) return
    const detail = `${node} restored a snapshot at ${index} with a state that never existed`
    this.#verdict.fail('state-machine-safety', detail)
  }

  /**
   * Checks the state of `node` after it has restored an external state. The restore counts as a
   * write to every register.
   */
  onReplaced(node: string, index: Index, machine: RegisterMachine): void {
    this.#verdict.mix(index * 5 + machine.hash)
    this.restores.onReplaced(node, index, machine)
    const expectedHash = this.#hashes.get(index)
    if (expectedHash !== undefined) {
      if (expectedHash === machine.hash) return
      this.#verdict.fail('state-machine-safety', `${node} has a different state at entry ${index}`)
      return
    }
    if (this.#log.committed(index)?.isCommand !== false) {
      this.#verdict.fail(
        'state-machine-safety',
        `${node} was restored at ${index}, which is not a committed restore`,
      )
    }
    this.#hashes.set(index, machine.hash)
    this.#externalRestoreIndexes.add(index)
    for (const key of new Set([...this.#versions.keys(), ...machine.keys])) {
      this.#addVersion(key, index, machine.get(key))
    }
  }

  /** Returns the index of the last command or restore at or before `index`. */
  lastCommand(index: Index): Index {
    let last = index
    while (last > 0 && !this.#externalRestoreIndexes.has(last)) {
      if (this.#log.committed(last)?.isCommand === true) break
      last -= 1
    }
    return last
  }

  /** Returns the value of a register after entry `index`. */
  valueAt(key: number, index: Index): number {
    return this.#versions.get(key)?.findLast((version) => version.index <= index)?.value ?? 0
  }

  /** Returns the log index of a command, if it has been applied. */
  indexOf(id: number): Index | undefined {
    return this.#indexes.get(id)
  }

  /** Records that a client was told that command `id` had no effect. */
  onRejected(id: number): void {
    this.#rejected.add(id)
    if (this.#indexes.has(id)) this.#failRejectedButApplied(id)
  }

  get applied(): number {
    return this.#indexes.size
  }

  #onFirstApply(index: Index, command: Command, machine: RegisterMachine): void {
    this.#hashes.set(index, machine.hash)
    if (this.#indexes.has(command.id)) {
      const indexes = `${this.#indexes.get(command.id)} and ${index}`
      this.#verdict.fail('client-result', `command ${command.id} was applied at ${indexes}`)
    }
    this.#indexes.set(command.id, index)
    if (this.#rejected.has(command.id)) this.#failRejectedButApplied(command.id)
    const skipped = this.lastCommand(index - 1)
    if (skipped > 0 && !this.#hashes.has(skipped)) {
      this.#verdict.fail('state-machine-safety', `entry ${skipped} was skipped before ${index}`)
    }
    this.#addVersion(command.key, index, machine.get(command.key))
  }

  #addVersion(key: number, index: Index, value: number): void {
    const versions = this.#versions.get(key) ?? []
    this.#versions.set(key, versions)
    if (versions.at(-1)?.value !== value) versions.push({ index, value })
  }

  #failRejectedButApplied(id: number): void {
    this.#verdict.fail('client-result', `command ${id} was reported as rejected but took effect`)
  }
}
