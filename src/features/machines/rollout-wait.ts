/** Lets a command wait while nodes restart for an upgrade over the mesh. */
import { ApiError, ConnectionError, type ApiClient } from '../../client/connection.ts'
import type { Reporter } from './progress.ts'
import { waitUntilClear } from './waiting.ts'

/** Returns immediately if the daemon knows of no rollout, or cannot say. @throws CommandError */
export async function waitForRollout(
  client: ApiClient,
  { reporter, timeoutMs }: { readonly reporter: Reporter; readonly timeoutMs: number },
): Promise<void> {
  let obstacle: string | undefined
  const check = async (): Promise<string | undefined> => {
    try {
      const { Rollout: rollout } = await client.request('GET /skein/rollout')
      obstacle = rollout?.Settled === false ? `the upgrade to ${rollout.Version} to end` : undefined
    } catch (error) {
      // The manager may be restarting to upgrade. Any other cause fails the command's next step.
      if (!(error instanceof ApiError || error instanceof ConnectionError)) throw error
    }
    return obstacle
  }
  const advice =
    'Follow it with "skein swarm upgrade --watch", or end it with "skein swarm upgrade --cancel".'
  if ((await check()) === undefined) return
  await waitUntilClear(reporter, check, { timeoutMs, advice })
  reporter.step('The upgrade has ended')
}
