/** `skein inspect` finds objects of any type by name or ID. */
import { ApiError } from '../../../client/connection.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { measureContainer } from '../container/sizes.ts'
import { CommandError, type Command } from '../../parser/command.ts'
import { INSPECT_FLAGS, inspectAll } from '../inspect.ts'

type Loader = (api: SwarmApi, reference: string) => Promise<object>

/** The types of object, in the order in which Docker tries them. */
const LOADERS: ReadonlyMap<string, Loader> = new Map<string, Loader>([
  ['container', (api, reference) => api.container(reference)],
  ['image', (api, reference) => api.image(reference)],
  ['network', (api, reference) => api.network(reference)],
  ['volume', (api, reference) => api.volume(reference)],
  ['service', (api, reference) => api.service(reference, { insertDefaults: 'true' })],
  ['task', (api, reference) => api.task(reference)],
  ['node', (api, reference) => api.node(reference)],
  ['secret', (api, reference) => api.secretOrConfig('secrets', reference)],
  ['config', (api, reference) => api.secretOrConfig('configs', reference)],
])

const TYPES_TEXT = [...LOADERS.keys()].join(', ')

export const inspect: Command = {
  usage: '[OPTIONS] CONTAINER|OBJECT [CONTAINER|OBJECT...]',
  short: 'Display detailed information on containers or other objects, by name or ID',
  examples: [
    { help: 'Print one field of a container', line: "skein inspect -f '{{.State.Status}}' web.1" },
  ],
  minimum: 1,
  flags: [
    ...INSPECT_FLAGS,
    {
      name: 'size',
      short: 's',
      kind: 'boolean',
      help: 'Include the size of a container’s files (SizeRw and SizeRootFs)',
    },
    { name: 'type', kind: 'string', help: `Only look for objects of this type: ${TYPES_TEXT}` },
  ],
  run(context, args) {
    if (args.positionals.includes('')) throw new CommandError('the object name cannot be empty')
    const api = new SwarmApi(context.client)
    const type = args.text('type') ?? ''
    const loaders = new Map(LOADERS)
    if (args.flag('size'))
      loaders.set('container', (_, name) => measureContainer(context.client, name))
    const load: Loader | undefined =
      type === '' ? (_, name) => loadAny(api, name, loaders) : loaders.get(type)
    if (load === undefined) throw new CommandError(`unknown type "${type}": use ${TYPES_TEXT}`)
    return inspectAll(context, args, {
      load: (reference) => load(api, reference),
      missing: (reference) => `Error: No such ${type || 'object'}: ${reference}`,
    })
  },
}

async function loadAny(api: SwarmApi, reference: string, loaders: typeof LOADERS): Promise<object> {
  let unreachable: ApiError | undefined
  for (const [type, load] of loaders) {
    try {
      return await load(api, reference)
    } catch (error) {
      if (!(error instanceof ApiError) || !isOtherType(type, error)) throw error
      // The container exists, but its node does not answer. The name may also be a service's.
      if (type === 'container' && error.status === 503) unreachable = error
    }
  }
  throw unreachable ?? new ApiError(404, `No such object: ${reference}`)
}

/**
 * Whether the search continues after an error: there is no such object, this node is not a manager,
 * the name is not a valid image reference, or the caller is a deploy key, which sees no volumes.
 */
function isOtherType(type: string, { status, message }: ApiError): boolean {
  if (status === 404 || status === 503 || (type === 'volume' && status === 403)) return true
  return type === 'image' && status === 400 && !message.includes('ambiguous')
}
