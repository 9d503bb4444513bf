/** `POST /skein/volumes/{name}/copy?from=NODE&to=NODE`: copies a volume between two nodes. */
import { delay } from '../../base/clock.ts'
import { errorText, isSwarmError, invalidArgument, preconditionError } from '../../base/errors.ts'
import { pluralise } from '../../base/wording.ts'
import { recordCopy } from '../../control/volumes/copy-records.ts'
import { requireManager } from '../../api/access/manager.ts'
import { sitesOfVolume } from '../../control/volumes/reported-volumes.ts'
import { jsonStream } from '../../http/progress-stream.ts'
import { parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { findNode } from '../../api/lookup.ts'
import type { ApiComponents } from '../../api/components.ts'
import type { CopyLineJson } from './api-types.ts'
import type { CopyProgress, CopyRequest, CopyResult, VolumeCopier } from './interfaces.ts'
import type { CopierComponents } from './interfaces.ts'
import { isAtSite } from '../../control/model/site-slots.ts'
import { type StoreView } from '../../store/view.ts'
import { hostnameOf } from '../../control/volumes/move-text.ts'

/** An interrupted copy is retried for this long, or longer if data arrives. */
const RESUME_TIMEOUT_MS = 5 * 60_000
const RETRY_MS = 1_000

const EXISTING_CHOICES = ['refuse', 'keep', 'replace'] as const

interface Output {
  readonly signal: AbortSignal
  readonly write: (line: CopyLineJson) => void
}

export function volumeCopyRoutes(components: ApiComponents & CopierComponents): readonly Route[] {
  const { volumeCopier: copier, clock } = components
  return [
    skeinRoute('POST /skein/volumes/{name}/copy', 'change', (request) => {
      const copy = parseRequest(components, request)
      return jsonStream(async (lines) => {
        const write = (line: CopyLineJson): void => lines.write(line)
        const result = await copyResuming({ copier, clock }, copy, {
          signal: request.signal,
          write,
        })
        const { sizeBytes: SizeBytes, sentBytes: SentBytes, pausedMs: PausedMs } = result
        const Warnings = [
          ...skippedWarning(result),
          ...(await record(components, copy, result, request.signal)),
        ]
        write({ Summary: { SizeBytes, SentBytes, PausedMs, KeptAs: result.keptAs[0], Warnings } })
      })
    }),
  ]
}

/** @throws NOT_MANAGER, NOT_FOUND, INVALID_ARGUMENT, UNAVAILABLE */
function parseRequest(
  components: ApiComponents & CopierComponents,
  request: ApiRequest,
): CopyRequest {
  const { store } = requireManager(components)
  const nodeIdOf = (name: string): string => {
    const reference = request.query.get(name) ?? ''
    if (reference === '') throw invalidArgument(`copy: "${name}" is required`)
    return findNode(store, reference).id
  }
  const choice = request.query.get('existing') ?? 'refuse'
  const existing = EXISTING_CHOICES.find((candidate) => candidate === choice)
  if (existing === undefined)
    throw invalidArgument('copy: "existing" must be refuse, keep or replace')
  const nodes = { fromNodeId: nodeIdOf('from'), toNodeId: nodeIdOf('to') }
  const name = parameter(request, 'name')
  assertStaysAtSite(store, name, nodes)
  return { ...nodes, volumes: [name], existing, containers: 'pause' }
}

/** @throws FAILED_PRECONDITION if a site's data would leave it, or be replaced from outside */
function assertStaysAtSite(
  store: StoreView,
  name: string,
  { fromNodeId, toNodeId }: Pick<CopyRequest, 'fromNodeId' | 'toNodeId'>,
): void {
  const sitesOn = (nodeId: string): string[] => sitesOfVolume(store, nodeId, name).filter(Boolean)
  const [[source], [replaced]] = [sitesOn(fromNodeId), sitesOn(toNodeId)]
  const nodeId = source === undefined ? fromNodeId : toNodeId
  const site = source ?? replaced
  if (isAtSite(store.get('nodes', nodeId), site)) return
  throw preconditionError(
    `volume ${name}: its data belongs to site ${site}, and node ${hostnameOf(store, nodeId)} is not ` +
      'there; to transfer the files as a new volume, use skein volume backup and skein volume restore',
  )
}

/** A copy that cannot even begin fails immediately. */
async function copyResuming(
  { copier, clock }: Pick<ApiComponents, 'clock'> & { readonly copier: VolumeCopier },
  request: CopyRequest,
  { signal, write }: Output,
): Promise<CopyResult> {
  let lastPhase: CopyProgress['phase'] | undefined
  /** When the copy first failed since data last arrived. */
  let failedMs: number | undefined
  let [earlierBytes, attemptBytes] = [0, 0]
  const onProgress = ({ phase, doneBytes, totalBytes }: CopyProgress): void => {
    lastPhase = phase
    if (phase === 'transfer' && doneBytes > 0) [attemptBytes, failedMs] = [doneBytes, undefined]
    write({ Progress: { Phase: phase, DoneBytes: doneBytes, TotalBytes: totalBytes } })
  }
  for (;;) {
    try {
      const result = await copier.copy(request, { signal, onProgress })
      return { ...result, sentBytes: earlierBytes + result.sentBytes }
    } catch (error) {
      if (!isSwarmError(error, 'UNAVAILABLE') || lastPhase === undefined) throw error
      failedMs ??= clock.monotonicMs()
      if (clock.monotonicMs() - failedMs >= RESUME_TIMEOUT_MS) throw error
      earlierBytes += attemptBytes
      attemptBytes = 0
      write({ Interrupted: error.message })
      await delay(clock, RETRY_MS, signal)
    }
  }
}

function skippedWarning({ skippedFiles }: CopyResult): string[] {
  return skippedFiles === 0 ? [] : [`the copy leaves out ${pluralise(skippedFiles, 'device file')}`]
}

/** Tells the scheduler about the copy. Returns a warning if that fails. */
async function record(
  components: ApiComponents & CopierComponents,
  request: CopyRequest,
  result: CopyResult,
  signal: AbortSignal,
): Promise<string[]> {
  const { volumes, fromNodeId, toNodeId } = request
  const context = components.context()
  if (context === undefined) return []
  try {
    const isRecordedCopy = context.store
      .find('slotVolumes', 'copyNodeId', fromNodeId)
      .flatMap(({ copies = [] }) => copies)
      .some(({ nodeId, volume }) => nodeId === fromNodeId && volumes.includes(volume))
    const states = isRecordedCopy
      ? await components.volumeCopier.inspect(fromNodeId, volumes, { signal })
      : undefined
    await recordCopy(
      { ...context, clock: components.clock },
      { volumes, fromNodeId, toNodeId, isFromCopy: states?.[0] === 'copy' },
      result,
    )
    return []
  } catch (error) {
    if (!isSwarmError(error)) throw error
    return [`the copy is complete, but the scheduler does not know about it: ${errorText(error)}`]
  }
}
