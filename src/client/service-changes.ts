/** The changes to services that both the CLI and the dashboard make. */
import { CommandError } from '../base/command-error.ts'
import type { SwarmApi } from './swarm-api.ts'

/**
 * The daemon refuses if the autoscaler would undo the change.
 * @throws CommandError, ApiError
 */
export async function scaleService(
  api: SwarmApi,
  name: string,
  replicas: number,
): Promise<{ readonly ID: string; readonly Warnings: readonly string[] }> {
  const service = await api.service(name)
  const mode = service.Spec.Mode ?? {}
  if (mode.Global !== undefined || mode.GlobalJob !== undefined) {
    throw new CommandError('scale can only be used with replicated or replicated-job mode')
  }
  const job = mode.ReplicatedJob
  const scaled =
    job === undefined
      ? { Replicated: { ...mode.Replicated, Replicas: replicas } }
      : { ReplicatedJob: { ...job, TotalCompletions: replicas } }
  const spec = { ...service.Spec, Mode: scaled }
  const { Warnings } = await api.updateService(service, spec, {}, { requireReplicas: '1' })
  return { ID: service.ID, Warnings: Warnings ?? [] }
}

/** Increments a `ForceUpdate` counter, which is a string if it is too large for a number. */
export function nextForceUpdate(count: number | string): number | string {
  return typeof count === 'number' ? count + 1 : String(BigInt(count) + 1n)
}
