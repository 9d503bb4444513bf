/**
 * Fills a volume that is too large for secrets. The scheduler chooses the node, whose task waits
 * and asks for the files, so an interrupted upload never leaves a service with an empty volume.
 */
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { at } from '../../base/assert.ts'
import { CommandError } from '../../base/command-error.ts'
import { errorText } from '../../base/errors.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import { uploadRequest } from '../../store/specs/compose-mounts.ts'
import { hasSchedule } from '../../store/specs/job-schedule.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { DeployContext } from '../deploy-context.ts'
import { fetchProgress, progressLine, type ServiceProgress } from '../progress/progress-state.ts'
import { ProgressTimeoutError } from '../progress/progress-timeout.ts'
import { archive, filesOf, type Content } from './archives.ts'
import {
  EXIT_AWAITING_PROMOTION,
  isInTimedWait,
  needsPromotion,
  promotionLines,
} from '../progress/canary-progress.ts'

const POLL_INTERVAL_MS = 250

type UploadContext = DeployContext & { readonly signal: AbortSignal }

/** Answers the requests of a service's tasks until they have started or failed. */
export async function serveUploads(
  context: UploadContext,
  uploads: ReadonlyMap<string, Content>,
  { id, spec, timeoutMs }: { id: string; spec: ServiceSpec; timeoutMs: number },
): Promise<void> {
  const { Mounts: mounts } = spec.TaskTemplate.ContainerSpec
  const own = [...uploads].filter(([name]) => mounts?.some(({ Source }) => Source === name))
  if (own.length === 0 || hasSchedule(spec.Labels)) return
  const api = new SwarmApi(context.client)
  const served = new Set<string>()
  const limitMs = timeoutMs || Infinity
  for (let sinceMs = context.now(); ; await sleep(POLL_INTERVAL_MS)) {
    stopIfInterrupted(context, spec)
    const progress = at((await fetchProgress(api, [id])).services, 0)
    if (hasStartedOrFailed(progress)) return
    for (const { NodeID: node = '', Status: status } of progress.slots) {
      const [name, content] = own.find(([volume]) => status.Err === uploadRequest(volume)) ?? []
      if (name === undefined || content === undefined || served.has(`${node} ${name}`)) continue
      await upload(context, { node, name }, content)
      served.add(`${node} ${name}`)
      sinceMs = context.now()
    }
    if (served.size >= own.length * progress.desired) return
    stopIfUnpromoted(progress.service)
    if (isInTimedWait(progress.service)) sinceMs = context.now()
    if (context.now() - sinceMs < limitMs) continue
    const state = progressLine(progress, context.now())
    throw new ProgressTimeoutError(
      `timed out waiting to fill the volumes of ${state}; deploy again to continue`,
    )
  }
}

function hasStartedOrFailed({ slots, desired, failure }: ServiceProgress): boolean {
  const started = slots.filter(({ Status }) => Status.ContainerStatus !== undefined)
  return started.length >= desired || failure !== undefined
}

function stopIfUnpromoted(service: ServiceProgress['service']): void {
  if (!needsPromotion(service)) return
  const advice = 'After promoting it, deploy again to fill the volumes of the other tasks.'
  const message = [...promotionLines(service), advice].join('\n')
  throw new CommandError(message, { exitCode: EXIT_AWAITING_PROMOTION })
}

function stopIfInterrupted({ signal }: UploadContext, { Name: name }: ServiceSpec): void {
  if (!signal.aborted) return
  throw new CommandError(`Interrupted. ${name} waits for its files until you deploy again.`)
}

async function upload(
  context: UploadContext,
  parameters: { readonly node: string; readonly name: string },
  content: Content,
): Promise<void> {
  const sizeBytes = filesOf(content).reduce((sum, file) => sum + file.sizeBytes, 0)
  context.print(`Filling volume ${parameters.name} (${Math.ceil(sizeBytes / 1e6)} MB)`)
  const { signal } = context
  const source = Readable.from(archive(content, Math.floor(context.now() / 1000)))
  const headers = { 'Content-Type': 'application/x-tar' }
  const options = { parameters, query: { create: '1' }, source, headers, signal }
  try {
    await text(
      await context.client.stream('POST /skein/nodes/{node}/volumes/{name}/files', options),
    )
  } catch (error) {
    const reason = signal.aborted ? 'interrupted' : errorText(source.errored ?? error)
    throw new CommandError(
      `cannot fill volume ${parameters.name} on node ${parameters.node}: ${reason}; deploy again to retry`,
    )
  } finally {
    source.destroy()
  }
}
