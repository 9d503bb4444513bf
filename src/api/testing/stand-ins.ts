/** The components of a node that has no runtime, no node-local networks and no registry access. */
import type { ApiComponents } from '../components.ts'

function fail(name: string): never {
  throw new Error(`the API fixture has no ${name}; pass the component to startFixture`)
}

/** Builds a component with the given members. Any other method throws. */
function standIn<Name extends keyof ApiComponents>(
  name: Name,
  members: Partial<ApiComponents[Name]> = {},
): ApiComponents[Name] {
  const get = (target: object, key: string | symbol): unknown =>
    Reflect.get(target, key) ?? (() => fail(`${name}.${String(key)}`))
  return new Proxy({ ...members }, { get }) as ApiComponents[Name]
}

export const STAND_INS = {
  volumeFiles: standIn('volumeFiles'),
  stacks: standIn('stacks'),
  registries: standIn('registries'),
  usage: standIn('usage'),
  logs: standIn('logs'),
  survey: () => fail('survey'),
  stopTask: () => fail('stopTask'),
  imageCommands: standIn('imageCommands', { inspect: () => Promise.resolve(undefined) }),
  lifecycle: standIn('lifecycle', {
    enforcedLimits: new Set(),
    confinement: {},
    withCreationPaused: (work) => work(),
  }),
  operations: standIn('operations', { isFrozen: () => Promise.resolve(false) }),
  localNetworks: standIn('localNetworks', {
    addressPools: [],
    list: () => [],
    find: () => undefined,
    endpointsOf: () => new Map(),
  }),
  inspector: {
    details: () => Promise.resolve({}),
    addExecSource: () => {},
    mounts: ({ task }) => task.spec.ContainerSpec.Mounts ?? [],
    macAddress: () => undefined,
    size: () => Promise.resolve({ sizeBytes: 0, includesImage: false }),
  },
  pullPolicy: { decide: () => ({ sources: 'none' }), isLocal: () => false },
  networkProblems: () => [],
  networkFaults: () => [],
  overlayPathTo: () => undefined,
  keeper: { state: 'off' },
  settings: {
    imageRates: [],
    registryMirrors: [],
    insecureRegistries: [],
    proxies: { http: '', https: '', exempt: '' },
    isOffline: false,
  },
} satisfies Partial<ApiComponents>
