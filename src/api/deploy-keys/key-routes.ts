/**
 * The only routes that a deploy key may call, with the check of each one's parameters and the part
 * of its response that the key may see. A route that is not listed here is refused.
 */
import { SwarmError, catching, ignoreCode } from '../../base/errors.ts'
import { nameList } from '../../base/wording.ts'
import { findNetwork } from '../../control/allocator/networks.ts'
import { nounOf, type FileTable } from '../../control/commands/secret-commands.ts'
import { Filters } from '../../http/filters.ts'
import type { Reply } from '../../http/reply.ts'
import { flag, parameter, type ApiRequest } from '../../http/request.ts'
import type { Route } from '../../http/router.ts'
import { volumeNames } from '../../policy/deploy-keys/key-mounts.ts'
import type { KeyScope } from '../../policy/deploy-keys/key-scope.ts'
import { assertStacksConfined } from '../../policy/deploy-keys/profile.ts'
import type { CatalogueImage } from '../images/catalogue-json.ts'
import type { ImageInspectJson } from '../images/image-json.ts'
import { findSecretOrConfig, findService, findTask } from '../lookup.ts'
import type { NetworkJson } from '../networks/network-json.ts'
import type { StatusReport } from '../problems/status-report.ts'
import type { SecretOrConfigJson } from '../secrets/secret-json.ts'
import { IMAGE_ID } from '../services/image-pin.ts'
import type { ServiceJson } from '../services/service-json.ts'
import type { TaskJson } from '../services/task-json.ts'
import type { VolumeListJson } from '../volumes/location-json.ts'
import type { KeyAccess } from './key-access.ts'

type Check = (access: KeyAccess, request: ApiRequest) => void

interface Rule {
  readonly checks?: readonly Check[]
  /** Reduces a JSON response. Its `body` has the type of the route's response. */
  readonly view?: (access: KeyAccess, body: never) => unknown
  /** Set if the route is only for the steps of a deployment or of a dry run. */
  readonly isStep?: true
}

const OPEN: Rule = {}

const confined: Check = ({ scope }) => assertStacksConfined(scope)

const ownStack: Check = ({ scope }, request) => {
  const stack = parameter(request, 'name')
  if (scope.hasStack(stack)) return
  throw scope.denial(`use stack ${stack}; it is for ${nameList(scope.key.spec.Stacks)}`)
}

const ownDeployment = own('deployment', (scope, id) =>
  scope.hasStack(scope.store.get('deployments', id)?.stack),
)
const ownService = own('service', (scope, id) => scope.owns(findService(scope.store, id).spec))
const ownTask = own('task', (scope, id) => scope.ownsService(findTask(scope.store, id).serviceId))

/** A task's container has its ID. Any other reference could lead to a standalone container. */
const ownContainer = own('container', (scope, id) =>
  scope.ownsService(scope.store.get('tasks', id)?.serviceId),
)

/** A name that is not a service's may be a task's, but an ID prefix could be either. */
const ownServiceOrTask: Check = ({ scope }, { query }) => {
  const name = query.get('name') ?? ''
  const isOwn = scope.services.some(({ id, spec }) => name === id || name === spec.Name)
  if (!isOwn) throw notFound(scope, `service ${name}`)
}

const usableNetwork: Check = ({ scope }, request) => {
  const reference = parameter(request, 'id')
  const spec = findNetwork(scope.store, reference)?.spec
  if (spec === undefined) throw notFound(scope, `network ${reference}`)
  assertUsable(scope, 'network', spec)
}

const usableImage: Check = (access, request) => access.admitImageUse(parameter(request, 'name'))

/** A client inspects what it has built by its ID. The response then shows whose image it is. */
const usableImageOrId: Check = (access, request) => {
  if (!IMAGE_ID.test(parameter(request, 'name'))) usableImage(access, request)
}

function usableImages(key: string): Check {
  return (access, { query }) => {
    for (const reference of query.getAll(key)) access.admitImageUse(reference)
  }
}

const mountedVolume: Check = ({ scope }, request) => {
  const name = parameter(request, 'name')
  const isMounted = scope.services.some(({ spec }) => volumeNames(spec).includes(name))
  const isOwn = isMounted && scope.stackForName(name) !== undefined
  if (isOwn || scope.isGranted(`volume=${name}`)) return
  throw scope.denial(`write to volume ${name}`, [`volume=${name}`])
}

const newVolume: Check = ({ scope }, request) => {
  if (!flag(request, 'create')) throw scope.denial('replace the files of a volume')
}

const grantedPaths: Check = ({ scope }, { query }) => {
  for (const path of query.getAll('path')) {
    const grants = [`path=${path}:ro`, `path=${path}`, `device=${path}`, 'privileged']
    scope.assertGranted("examine the nodes' files", [{ field: 'path', subject: path, grants }])
  }
}

const nodeBuilds: Check = ({ scope }) => {
  if (scope.isGranted('node-builds')) return
  const reason = "a build there can reach the node's network and other stacks' cached files"
  const advice = 'install Docker with buildx on this computer'
  throw scope.denial(`build on a node, because ${reason}; ${advice}`, ['node-builds'])
}

function fileRules(table: FileTable): Record<string, Rule> {
  const kind = nounOf(table)
  const ownFile = own(kind, (scope, id) =>
    scope.owns(findSecretOrConfig(scope.store, table, id).spec),
  )
  // A deployment asks by name, and would otherwise advise creating an object that exists.
  const usableNames: Check = ({ scope }, { query }) => {
    const names = Filters.parse(query, ['id', 'name', 'names', 'label']).values('names')
    const files = names.flatMap((name) => scope.store.find(table, 'name', name))
    for (const { spec } of files) assertUsable(scope, kind, spec)
  }
  return {
    [`GET /${table}`]: {
      checks: [usableNames],
      view: ({ scope }, files: SecretOrConfigJson[]) =>
        files.filter(({ Spec }) => isUsable(scope, kind, Spec)),
    },
    [`GET /${table}/{id}`]: { checks: [ownFile] },
    [`POST /${table}/create`]: { isStep: true },
    [`POST /${table}/{id}/update`]: { isStep: true, checks: [ownFile] },
    [`DELETE /${table}/{id}`]: { isStep: true, checks: [ownFile] },
  }
}

const RULES: Readonly<Record<string, Rule>> = {
  'GET /_ping': OPEN,
  'GET /version': OPEN,
  // The warnings name the services of all stacks.
  'GET /info': { view: (_, info: object) => ({ ...info, Warnings: [] }) },
  'GET /nodes': OPEN,
  'GET /nodes/{id}': OPEN,
  'GET /skein/status': { view: statusView },

  'GET /services': {
    view: ({ scope }, all: ServiceJson[]) => all.filter(({ Spec }) => scope.owns(Spec)),
  },
  'GET /services/{id}': { checks: [ownService] },
  'GET /services/{id}/logs': { checks: [ownService] },
  'GET /skein/services/{id}/last-update': { checks: [ownService] },
  'GET /skein/explain': { checks: [ownServiceOrTask] },
  'GET /tasks': {
    view: ({ scope }, all: TaskJson[]) => all.filter((task) => scope.ownsService(task.ServiceID)),
  },
  'GET /tasks/{id}': { checks: [ownTask] },
  'GET /tasks/{id}/logs': { checks: [ownTask] },
  'GET /containers/{name}/json': { checks: [ownContainer] },
  'GET /skein/stacks/{name}/logs': { checks: [ownStack] },
  'GET /networks': {
    view: ({ scope }, all: NetworkJson[]) => all.filter((each) => isUsable(scope, 'network', each)),
  },
  'GET /networks/{id}': {
    checks: [usableNetwork],
    view: (_, network: NetworkJson) => ({ ...network, Containers: {}, Services: undefined }),
  },
  'GET /skein/volumes': { view: volumesView },
  ...fileRules('secrets'),
  ...fileRules('configs'),

  'POST /skein/validate': { checks: [confined] },
  'POST /skein/dry-run': { checks: [confined] },
  'GET /skein/stacks/{name}/deployments': { checks: [ownStack] },
  'POST /skein/stacks/{name}/deployments': { checks: [ownStack, confined] },
  'GET /skein/deployments/{id}': { checks: [ownDeployment] },
  'POST /skein/deployments/{id}/cancel': { checks: [ownDeployment] },
  'POST /skein/services/{id}/promote': { checks: [ownService, confined] },
  'GET /skein/nodes/{node}/paths': { checks: [grantedPaths] },
  'POST /skein/nodes/{node}/volumes/{name}/files': { checks: [mountedVolume, newVolume, confined] },
  'POST /skein/nodes/{node}/volumes/{name}/edits': { checks: [mountedVolume, confined] },

  // The handlers that store images check their names (`KeyAccess.claimImages`).
  'POST /build': { checks: [nodeBuilds, confined] },
  'POST /skein/packs/check': { checks: [confined] },
  'POST /skein/packs/import': { checks: [confined] },
  'POST /skein/packs/prepare': { checks: [usableImages('image')] },
  'GET /images/get': { checks: [usableImages('names')] },
  'GET /images/{name*}/json': { checks: [usableImageOrId], view: imageView },
  'GET /distribution/{name*}/json': { checks: [usableImage] },
  'GET /skein/images': { view: imagesView },

  // The actions that these propose are checked too (`KeyAccess.admitActions`).
  'POST /services/create': { isStep: true },
  'POST /services/{id}/update': { isStep: true, checks: [ownService] },
  'DELETE /services/{id}': { isStep: true, checks: [ownService] },
  'POST /skein/services/{id}/refresh-copies': { isStep: true, checks: [ownService] },
  'POST /networks/create': { isStep: true },
  'DELETE /networks/{id}': {
    isStep: true,
    checks: [own('network', (scope, id) => scope.owns(scope.store.get('networks', id)?.spec))],
  },
}

/**
 * Checks a key's request for a route. Returns the function that removes from the reply what the key
 * may not see. @throws PERMISSION_DENIED; NOT_FOUND for an object of another stack
 */
export function admitRoute(
  access: KeyAccess,
  { method, pattern }: Pick<Route, 'method' | 'pattern'>,
  { request, isStep }: { readonly request: ApiRequest; readonly isStep: boolean },
): (reply: Reply) => Reply {
  const { scope } = access
  const rule = RULES[`${method} ${pattern}`]
  if (rule === undefined || (rule.isStep && !isStep)) {
    throw scope.denial(
      `call ${method} ${pattern}; it can only deploy, roll back, inspect and read the logs of ` +
        nameList(scope.key.spec.Stacks),
    )
  }
  for (const check of rule.checks ?? []) check(access, request)
  const { view } = rule
  return (reply) => {
    const isAnswer = reply.type === 'json' && reply.status < 400
    return view && isAnswer ? { ...reply, body: view(access, reply.body as never) } : reply
  }
}

/** An object of another stack gets the same answer as one that does not exist. */
function own(kind: string, isOwn: (scope: KeyScope, reference: string) => boolean): Check {
  return ({ scope }, request) => {
    const reference = parameter(request, 'id') || parameter(request, 'name')
    const isFound = catching(() => isOwn(scope, reference), ignoreCode('NOT_FOUND'))
    if (isFound !== true) throw notFound(scope, `${kind} ${reference}`)
  }
}

function notFound({ key }: KeyScope, subject: string): SwarmError {
  return new SwarmError('NOT_FOUND', `${subject} not found in the stacks of key ${key.spec.Name}`)
}

type Named = Parameters<KeyScope['owns']>[0] & { readonly Name: string }

function isUsable(scope: KeyScope, kind: string, object: Named): boolean {
  return scope.owns(object) || scope.isGranted(`${kind}=${object.Name}`)
}

function assertUsable(scope: KeyScope, kind: string, object: Named): void {
  if (isUsable(scope, kind, object)) return
  const action = `use ${kind} ${object.Name}, which is not in its stacks`
  throw scope.denial(action, [`${kind}=${object.Name}`])
}

function statusView({ scope }: KeyAccess, report: StatusReport): StatusReport {
  const Problems = report.Problems.filter(({ Kind, Subject, SubjectID, ServiceIDs = [] }) =>
    Kind.startsWith('deployment-')
      ? scope.hasStack(Subject)
      : [SubjectID, ...ServiceIDs].some((id) => scope.ownsService(id)),
  )
  return { Swarm: report.Swarm, Leader: report.Leader, Nodes: report.Nodes, Services: '', Problems }
}

function volumesView({ scope }: KeyAccess, list: VolumeListJson): VolumeListJson {
  const names = new Set(scope.services.map(({ spec }) => spec.Name))
  const Volumes = list.Volumes.filter(
    (volume) =>
      isUsable(scope, 'volume', volume) || volume.Services.some((name) => names.has(name)),
  )
  return { ...list, Volumes }
}

function imageView(access: KeyAccess, image: ImageInspectJson): ImageInspectJson {
  const RepoTags = image.RepoTags.filter((tag) => access.mayUseImage(tag))
  if (RepoTags.length === 0 && image.RepoTags.length > 0) throw notFound(access.scope, 'image')
  const RepoDigests = image.RepoDigests.filter((digest) => access.mayUseImage(digest))
  return { ...image, RepoTags, RepoDigests }
}

function imagesView(access: KeyAccess, images: readonly CatalogueImage[]): CatalogueImage[] {
  return images.flatMap((image) => {
    const Tags = image.Tags.filter((tag) => access.mayUseImage(tag))
    const Services = image.Services.filter(({ ID }) => access.scope.ownsService(ID))
    return Tags.length === 0 ? [] : { ...image, Tags, Services }
  })
}
