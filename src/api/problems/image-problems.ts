/** Finds the images that a service needs, that no registry has, and that at most one node has. */
import { nameList, shellWord } from '../../base/wording.ts'
import { meetsPlatforms } from '../../control/model/eligible-nodes.ts'
import { registryHost } from '../../formats/image-registry.ts'
import { LOAD_ADVICE } from '../../formats/missing-image.ts'
import type { ImagePullPolicy } from '../../image/interfaces.ts'
import { features } from '../../store/features.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { imageKey, type ImageCopy } from '../../store/tables/image-copies.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { describeRisk, type ImageLocation } from '../images/image-locations.ts'
import type { CopyProgress } from './copy-progress.ts'
import type { Problem } from './problem.ts'
import type { TracedProblem } from './traced-problems.ts'

/** A service, and what its tasks show about its image. */
export interface ImageUse {
  readonly service: Service
  /** IDs of the nodes on which a task is using the image. */
  readonly holders: ReadonlySet<string>
  /** IDs of the nodes on which a task that has ended used it. */
  readonly formerHolders: ReadonlySet<string>
}

interface Components {
  readonly store: StoreView
  readonly pullPolicy: ImagePullPolicy
  readonly progress: Pick<CopyProgress, 'isInTransit'>
}

export function imageProblems(components: Components, uses: readonly ImageUse[]): TracedProblem[] {
  const { store } = components
  const nodes = store.list('nodes')
  if (!features(store).imageCopies) return []
  const named = Map.groupBy(store.list('imageNames'), ({ digest }) => digest)
  const byImage = Map.groupBy(uses, (use) => imageKey(templateOf(use).ContainerSpec.Image))
  return [...byImage].flatMap(([key, users]) => {
    const copies = store.find('imageCopies', 'image', key)
    const recorded = [
      ...(named.get(key) ?? []),
      ...copies.filter(({ state }) => state === 'present'),
    ]
    const holders = findHolders(store, users, recorded)
    if (holders.filter(isLive).length > 1) return []
    const templates = users.map(templateOf)
    if (templates.some((template) => isInRegistry(components, template))) return []
    if (holders.length === 0) return isMissing(components, copies) ? [missingProblem(users)] : []
    if (nodes.length <= 1) return []
    const others = nodes.filter((node) => !holders.includes(node))
    if (holders.some(isLive) && expectsCopy(components, { others, copies, templates })) return []
    const locations = [
      ...holders.map((node): ImageLocation => ({ node, state: 'present', message: '' })),
      ...copies.flatMap(({ nodeId, state, message }) => {
        return others.filter(({ id }) => id === nodeId).map((node) => ({ node, state, message }))
      }),
    ]
    const away = holders.length > 1 ? holders.filter((node) => !isLive(node)) : []
    return [{ ...lastCopyProblem(users, locations), dependsOn: away.map(({ id }) => id) }]
  })
}

/** Returns the nodes that have the image. It stops at the second live one. */
function findHolders(
  store: StoreView,
  users: readonly ImageUse[],
  recorded: readonly { readonly nodeId: string }[],
): Node[] {
  const current = [recorded.map(({ nodeId }) => nodeId), ...users.map(({ holders }) => holders)]
  // Between two restarts, a node shows that it has the image only through its ended tasks.
  for (const sources of [current, users.map(({ formerHolders }) => formerHolders)]) {
    const found = new Set<Node>()
    const live = new Set<Node>()
    for (const id of sources.values().flatMap((ids) => ids)) {
      const node = store.get('nodes', id)
      if (node === undefined) continue
      found.add(node)
      if (isLive(node) && live.add(node).size > 1) break
    }
    if (found.size > 0) return [...found]
  }
  return []
}

function isInRegistry({ pullPolicy }: Components, template: TaskSpec): boolean {
  const { Image: image } = template.ContainerSpec
  if (registryHost(image) === undefined) return template.ImageLookup === 'hub'
  return !pullPolicy.isLocal(image)
}

/**
 * Whether an image without a known holder is missing. The store does not list the images that were
 * loaded on a worker until a task uses them, so a requested copy must also have failed to arrive.
 */
function isMissing({ progress }: Components, copies: readonly ImageCopy[]): boolean {
  return copies.length > 0 && !copies.some((copy) => progress.isInTransit(copy))
}

interface Candidates {
  /** The nodes that lack the image. */
  readonly others: readonly Node[]
  readonly copies: readonly ImageCopy[]
  readonly templates: readonly TaskSpec[]
}

/**
 * Whether the swarm is about to make a second copy, as it is just after an image was loaded. The
 * leader requests copies a few seconds after a change, so having no request yet is normal.
 */
function expectsCopy(
  { store, progress }: Components,
  { others, copies, templates }: Candidates,
): boolean {
  const live = others.filter(isLive)
  const requests = copies.filter(({ nodeId }) => live.some(({ id }) => id === nodeId))
  if (requests.length > 0) return requests.some((copy) => progress.isInTransit(copy))
  return live.some((node) =>
    templates.some((spec) => meetsPlatforms({ spec }, node, features(store))),
  )
}

function lastCopyProblem(users: readonly ImageUse[], locations: readonly ImageLocation[]): Problem {
  const identity = problemIdentity(users)
  const name = shellWord(identity.Subject)
  return {
    ...identity,
    State: 'at risk',
    Reason: `the image of ${serviceNames(users)} is in no registry and ${describeRisk(locations)}`,
    Advice:
      'start, add or free space on a node that can hold a copy; ' +
      `to keep one outside the swarm: skein image save --output FILE ${name}`,
  }
}

/** Shares its identity with {@link lastCopyProblem}, so that the alert keeps firing. */
function missingProblem(users: readonly ImageUse[]): Problem {
  return {
    ...problemIdentity(users),
    State: 'missing',
    Reason: `the image of ${serviceNames(users)} is in no registry and no node is known to have it`,
    Advice: `use another image, ${LOAD_ADVICE}`,
  }
}

function problemIdentity(
  users: readonly ImageUse[],
): Pick<Problem, 'Kind' | 'SubjectID' | 'Subject'> {
  const [image = ''] = users.map((use) => templateOf(use).ContainerSpec.Image)
  const name = image.replace(/(?<=.)@.*/s, '')
  return { Kind: 'last-image-copy', SubjectID: imageKey(image), Subject: name }
}

function serviceNames(users: readonly ImageUse[]): string {
  return nameList(users.map(({ service }) => service.spec.Name))
}

function templateOf({ service }: ImageUse): TaskSpec {
  return service.spec.TaskTemplate
}

function isLive({ status }: Node): boolean {
  return status.state !== 'down'
}
