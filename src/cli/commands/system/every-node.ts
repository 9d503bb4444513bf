/** Sends a request to every node through a manager. */
import { errorText } from '../../../base/errors.ts'
import { Semaphore } from '../../../base/semaphore.ts'
import type { NodeJson } from '../../../api/nodes/node-json.ts'
import { ApiError } from '../../../client/connection.ts'
import { byName } from '../../output/human.ts'
import type { CommandContext } from '../../parser/command.ts'

const REQUESTS_MAX = 16
/** Measuring or deleting large volumes on an SD card takes minutes. */
const TIMEOUT_MS = 10 * 60_000

/** Returns the answers in order of host name, and warns about each node that has given none. */
export async function askEveryNode<T>(
  { console }: CommandContext,
  nodes: readonly NodeJson[],
  request: (options: { parameters: { node: string }; signal: AbortSignal }) => Promise<T>,
  failure = 'is not included',
): Promise<{ readonly node: string; readonly answer: T }[]> {
  const slots = new Semaphore(REQUESTS_MAX)
  const answers = nodes.map(async ({ ID, Description: { Hostname: node } }) => {
    using held = new DisposableStack()
    held.use(await slots.take())
    const signal = AbortSignal.timeout(TIMEOUT_MS)
    try {
      return [{ node, answer: await request({ parameters: { node: ID }, signal }) }]
    } catch (error) {
      if (!(error instanceof ApiError) && !signal.aborted) throw error
      const reason = signal.aborted ? 'it did not respond in time' : errorText(error)
      console.writeError(
        `warning: node ${node} ${failure}: ${reason.replace(`node ${ID}`, 'it')}\n`,
      )
      return []
    }
  })
  return (await Promise.all(answers)).flat().toSorted((a, b) => byName(a.node, b.node))
}
