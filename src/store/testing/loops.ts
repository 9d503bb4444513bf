/** Runs loops in tests, without a Raft group. */
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { LoopRunner, type LoopRaft, type RunnerComponents } from '../loops/loop-runner.ts'

/** Starts as the leader. */
export class FakeLeadership implements LoopRaft {
  readonly #listeners = new Set<() => void>()
  role = 'leader'
  term = 1
  leader: string | undefined = 'leader'
  barrier: LoopRaft['barrier'] = () => Promise.resolve()

  onLeadership(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** Starts a new term. */
  become(role: 'leader' | 'follower'): void {
    this.role = role
    this.term += 1
    for (const listener of this.#listeners) listener()
  }
}

/** Returns a runner whose node is the leader, unless `raft` says otherwise. */
export function testLoops(
  components: Pick<RunnerComponents, 'store' | 'clock'> & Partial<RunnerComponents>,
  nodeId = 'n0',
): LoopRunner {
  const defaults = { raft: new FakeLeadership(), random: seededRandom(1), log: silentLogger }
  return new LoopRunner({ ...defaults, onFailingChange: () => {}, ...components }, nodeId)
}
