/**
 * The members of an interaction script and the network between them. The network holds every
 * message until the script delivers it. Reproduces the observable behaviour of etcd-io/raft's
 * `rafttest/`.
 */
import type { Snapshot } from '../core/log/entry.ts'
import type { Message } from '../core/message.ts'
import { describeMessage, describeReady, messageName } from './interaction-describe.ts'
import { DROPPED_TEXT, toLogLine } from './interaction-log.ts'
import { ScriptNode, type NodeOptions, type Write } from './interaction-node.ts'
import { Output } from './interaction-output.ts'

/** A member whose messages are to be delivered or dropped. */
interface Recipient {
  readonly id: number
  readonly drop: boolean
}

const STEP_ERRORS = {
  dropped: DROPPED_TEXT,
  peerNotFound: 'raft: cannot step as peer not found',
  localMessage: 'raft: cannot step raft local message',
} as const

/** The members, in-flight messages and output of one script. */
export class InteractionGroup {
  readonly output = new Output()
  readonly nodes: ScriptNode[] = []
  #messages: Message[] = []

  /** Adds a member with the next ID, starting from the snapshot `start`. */
  addNode(options: NodeOptions, start: Snapshot): void {
    const id = this.nodes.length + 1
    const onEvent: NodeOptions['onEvent'] = (event) => {
      const line = toLogLine(id, event)
      if (line !== undefined) this.output.log(line)
    }
    this.nodes.push(new ScriptNode(id, { ...options, onEvent }, start))
  }

  /** Puts a message on the network. */
  send(message: Message): void {
    this.#messages.push(message)
  }

  /** Fetches and processes a `Ready`. */
  processReady(node: ScriptNode): void {
    const ready = node.core.ready()
    this.output.write(describeReady(ready))
    const sync = node.options.asyncStorageWrites !== true
    if (sync) {
      node.append({ hard: ready.hard, entries: ready.entries, snapshot: ready.snapshot })
      node.apply(ready.committed)
    }
    for (const message of ready.messages) {
      if (message.type === 'storageAppend') node.appendWork.push(message)
      else if (message.type === 'storageApply') node.applyWork.push(message)
      else this.send(message)
    }
    if (sync) node.core.advance(ready)
  }

  /** Runs one work item of the append thread. */
  processAppendThread(node: ScriptNode): void {
    const work = node.appendWork.shift()
    if (work === undefined) {
      this.output.write('no append work to perform')
      return
    }
    const { hardState, entries, snapshot } = work
    const write: Write = { hard: hardState, entries, snapshot }
    this.#processWork(work, () => {
      node.append(write)
    })
  }

  /** Runs one work item of the apply thread. */
  processApplyThread(node: ScriptNode): void {
    const work = node.applyWork.shift()
    if (work === undefined) {
      this.output.write('no apply work to perform')
      return
    }
    this.#processWork(work, () => {
      node.apply(work.entries)
    })
  }

  /** Delivers or drops the messages in flight to one member. Returns how many there were. */
  deliver(recipient: Recipient, type?: string): number {
    const messages = this.#take(recipient, type)
    for (const message of messages) {
      this.output.line(`${recipient.drop ? 'dropped: ' : ''}${describeMessage(message)}`)
      if (recipient.drop) continue
      const result = this.nodes[message.to - 1]?.core.step(message) ?? 'ok'
      if (result !== 'ok' && result !== 'refused') this.output.line(STEP_ERRORS[result])
    }
    return messages.length
  }

  /** Runs the given members, or all if none are given, until they have no work left. */
  stabilize(selected: readonly ScriptNode[]): void {
    const nodes = selected.length > 0 ? selected : this.nodes
    while (this.#stabilizeOnce(nodes));
  }

  #stabilizeOnce(nodes: readonly ScriptNode[]): boolean {
    let didWork = false
    const runSection = (title: string, work: () => void): void => {
      didWork = true
      this.output.line(title)
      this.output.indented(work)
    }
    for (const node of nodes) {
      if (node.core.hasReady())
        runSection(`> ${node.id} handling Ready`, () => {
          this.processReady(node)
        })
    }
    for (const { id } of nodes) {
      if (this.#messages.some((message) => message.to === id))
        runSection(`> ${id} receiving messages`, () => {
          this.deliver({ id, drop: false })
        })
    }
    for (const node of nodes) {
      if (node.appendWork.length > 0)
        runSection(`> ${node.id} processing append thread`, () => {
          while (node.appendWork.length > 0) this.processAppendThread(node)
        })
    }
    for (const node of nodes) {
      if (node.applyWork.length > 0)
        runSection(`> ${node.id} processing apply thread`, () => {
          while (node.applyWork.length > 0) this.processApplyThread(node)
        })
    }
    return didWork
  }

  #processWork(
    work: Extract<Message, { readonly responses: readonly Message[] }>,
    perform: () => void,
  ): void {
    this.output.line('Processing:')
    this.output.line(describeMessage({ ...work, responses: [] }))
    perform()
    this.output.line('Responses:')
    for (const response of work.responses) {
      this.output.line(describeMessage(response))
      this.send(response)
    }
  }

  /**
   * Removes and returns the matching in-flight messages. When dropping, leaves out a member's local
   * messages (from itself or its storage threads), which cannot be lost.
   */
  #take({ id, drop }: Recipient, type: string | undefined): Message[] {
    const matches = (message: Message): boolean =>
      message.to === id &&
      !(drop && (message.from === message.to || message.from < 0)) &&
      (type === undefined || messageName(message.type) === type)
    const matching = this.#messages.filter(matches)
    this.#messages = this.#messages.filter((message) => !matches(message))
    return matching
  }
}
