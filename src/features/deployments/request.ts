/**
 * Stores the request of a deployment as compressed and sealed parts. A secret or config whose
 * content the swarm already has is stored as a reference, so that it is not replicated again.
 */
import { promisify } from 'node:util'
import { deflateRaw, inflateRaw } from 'node:zlib'
import type { DeploymentRequestJson, DesiredFile } from '../../api/stacks/deployment-json.ts'
import { CommandError } from '../../base/command-error.ts'
import { invalidArgument } from '../../base/errors.ts'
import { contentOf, hasContent, nounOf } from '../../control/commands/secret-commands.ts'
import { partId, type Deployment, type DeploymentData } from '../../store/tables/deployments.ts'
import { sealedContent, unsealed } from '../../store/tables/secrets.ts'
import type { Draft } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

/** A part fits in one transaction, together with the record. */
const PART_BYTES_MAX = 1024 * 1024
/** @limit deployments Specs and new secrets and configs in one deployment, after compression. */
const REQUEST_BYTES_MAX = 32 * PART_BYTES_MAX
const PARTS_MAX = REQUEST_BYTES_MAX / PART_BYTES_MAX

type StoredFile = DesiredFile & { readonly sameAs?: string }

export interface StoredRequest extends DeploymentRequestJson {
  /** See `Journal.salt`. */
  readonly salt: string
}

/** @throws INVALID_ARGUMENT if it is too large */
export async function packRequest(
  store: StoreView,
  deploymentId: string,
  request: StoredRequest,
): Promise<Draft<DeploymentData>[]> {
  const { Stack: stack } = request
  const Files = stack?.Files.map((file) => asReference(store, file)) ?? []
  const text = JSON.stringify({ ...request, Stack: stack && { ...stack, Files } })
  const bytes = await promisify(deflateRaw)(text)
  const length = Math.ceil(bytes.length / PART_BYTES_MAX)
  if (length > PARTS_MAX) {
    const [largest] = Files.toSorted(
      (a, b) => (b.Spec?.Data.length ?? 0) - (a.Spec?.Data.length ?? 0),
    )
    throw invalidArgument(
      `${largest?.Location ?? ''}the stack's new content takes more than ${PARTS_MAX} MiB after ` +
        'compression; put large files in an image, or split it into several stacks',
    )
  }
  return Array.from({ length }, (_, index) => ({
    id: partId(deploymentId, index),
    deploymentId,
    fileIds: index === 0 ? Files.flatMap(({ sameAs }) => sameAs ?? []) : [],
    ...unsealed(bytes.subarray(index * PART_BYTES_MAX, (index + 1) * PART_BYTES_MAX)),
  }))
}

function asReference(store: StoreView, file: DesiredFile): StoredFile {
  const [current] = store.find(file.Kind, 'name', file.Name)
  if (current === undefined || file.Spec === undefined) return file
  if (!hasContent(current, Buffer.from(file.Spec.Data, 'base64'))) return file
  return { ...file, Spec: { ...file.Spec, Data: '' }, sameAs: current.id }
}

/** Returns the parts, or undefined while some have yet to arrive. */
export function partsOf(
  store: StoreView,
  { id, partCount }: Deployment,
): DeploymentData[] | undefined {
  const parts = Array.from({ length: partCount }, (_, index) =>
    store.get('deploymentData', partId(id, index)),
  )
  return parts.every((part) => part !== undefined) ? parts : undefined
}

/** @throws UNAVAILABLE while this manager lacks the data key */
export async function unpackRequest(parts: readonly DeploymentData[]): Promise<StoredRequest> {
  const bytes = await promisify(inflateRaw)(Buffer.concat(parts.map(sealedContent)))
  return JSON.parse(bytes.toString()) as StoredRequest
}

/** Replaces a reference with the content. @throws CommandError if that has been removed */
export function withContent(store: StoreView, { sameAs, ...file }: StoredFile): DesiredFile {
  if (sameAs === undefined || file.Spec === undefined) return file
  const stored = store.get(file.Kind, sameAs)
  const content = stored && contentOf(stored)
  if (content !== undefined)
    return { ...file, Spec: { ...file.Spec, Data: Buffer.from(content).toString('base64') } }
  const subject = `${nounOf(file.Kind)} ${file.Name}`
  throw new CommandError(`${subject} was removed while the deployment waited; deploy again`)
}
