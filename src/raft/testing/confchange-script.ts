/**
 * Runs the commands of configuration-change scripts (`simple`, `enter-joint`, `leave-joint`) on a
 * configuration that starts empty. Reproduces the observable behaviour of etcd-io/raft's
 * `confchange/datadriven_test.go`.
 */
import { ConfChanger, type ChangeResult } from '../core/membership/conf-changer.ts'
import type { ConfChangeSingle } from '../core/log/entry.ts'
import { Tracker } from '../core/membership/tracker.ts'
import { CHANGE_LETTERS, describeConf, describeProgressMap } from './describe.ts'
import { CommandError, argumentValue, type ScriptCase } from './script.ts'

/** In-flight limits that are high enough that no script reaches them. */
const LIMITS = { maxInflightMessages: 10, maxInflightBytes: Number.MAX_SAFE_INTEGER }

/** A configuration under test. */
export class ConfChangeScript {
  #tracker = new Tracker(LIMITS)
  /** Increases by one per case, so a member's probe index shows when it was added. */
  #lastIndex = 0

  /** Runs one case and returns its output. */
  run(test: ScriptCase): string {
    const changer = new ConfChanger(this.#tracker, this.#lastIndex)
    this.#lastIndex += 1
    const result = runCommand(changer, test)
    if (!result.ok) return `${result.reason}\n`
    this.#tracker = result.tracker
    const progress = this.#tracker.entries().map(([id, value]) => [id, value.status()] as const)
    return `${describeConf(this.#tracker.confState())}\n${describeProgressMap(progress)}`
  }
}

function runCommand(changer: ConfChanger, test: ScriptCase): ChangeResult {
  const changes = parseChanges(test.input)
  switch (test.command) {
    case 'simple':
      return changer.simple(changes)
    case 'enter-joint':
      return changer.enterJoint(argumentValue(test, 'autoleave') === 'true', changes)
    case 'leave-joint':
      return changes.length > 0
        ? { ok: false, reason: 'this command takes no input' }
        : changer.leaveJoint()
    default:
      return { ok: false, reason: `unknown command: ${test.command}` }
  }
}

/** Parses a list of changes such as `v1 l2 r3 u4`. `CHANGE_LETTERS` defines the letters. */
export function parseChanges(input: string): ConfChangeSingle[] {
  return input
    .split(/\s+/)
    .filter((word) => word !== '')
    .map((word) => {
      if (word.length < 2) throw new CommandError(`unknown token ${word}`)
      const type = changeTypes.find((name) => CHANGE_LETTERS[name] === word[0])
      if (type === undefined) throw new CommandError(`unknown input: ${word}`)
      const peer = Number(word.slice(1))
      if (!Number.isSafeInteger(peer) || peer < 0)
        throw new CommandError(`strconv.ParseUint: parsing "${word.slice(1)}": invalid syntax`)
      return { type, peer }
    })
}

const changeTypes = ['addVoter', 'addLearner', 'remove', 'update'] as const
