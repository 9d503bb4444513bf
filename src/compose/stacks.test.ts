import { existsSync, readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { loadStack } from './load.ts'
import type { LoadedStack } from './load.ts'
import { fileObjectBodies, networkSpecs } from './specs/object-specs.ts'
import { serviceSpec } from './specs/service-spec.ts'
import { stackText } from './stack-text.ts'
import { ENVIRONMENT } from './testdata/environment.ts'

const FOLDER = join(import.meta.dirname, 'testdata/stacks')
const NAMES = readdirSync(FOLDER).flatMap((file) => /^([^.]+)\.json$/.exec(file)?.[1] ?? [])

interface Recorded {
  readonly config: { readonly stdout: string }
  readonly creations: readonly { readonly path: string; readonly body: { readonly Name: string } }[]
}

/** Go writes members that have no value in several ways: null, and for some the empty text or false. */
function meant(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(meant)
  if (typeof value !== 'object' || value === null) return value
  const isVoid = (name: string, member: unknown): boolean =>
    member === null ||
    (member === '' && ['Data', 'Order', 'Scope'].includes(name)) ||
    (member === false && name.startsWith('Config')) ||
    name === 'Ingress'
  return Object.fromEntries(
    Object.entries(value)
      .filter(([name, member]) => !isVoid(name, member))
      .map(([name, member]) => [name, meant(member)]),
  )
}

function loaded(name: string): LoadedStack {
  const more = join(FOLDER, `${name}.more.yml`)
  const files = [join(FOLDER, `${name}.yml`), ...(existsSync(more) ? [more] : [])]
  return loadStack(files, { environment: ENVIRONMENT })
}

function creationsOf(name: string): object[] {
  const { stack, located } = loaded(name)
  const at = { name: 'st', variables: ENVIRONMENT }
  const secrets = fileObjectBodies(stack, 'secrets', at)
  const configs = fileObjectBodies(stack, 'configs', at)
  const ids = { get: (one: string) => `id-of-${one}` } as unknown as ReadonlyMap<string, string>
  const context = { stack, name: 'st', secrets: ids, configs: ids }
  const services = Object.keys(stack.services).toSorted()
  const creations = located(() => [
    ...configs.map((body) => ({ path: '/configs/create', body })),
    ...networkSpecs(stack, 'st').own.map((body) => ({ path: '/networks/create', body })),
    ...secrets.map((body) => ({ path: '/secrets/create', body })),
    ...services.map((one) => ({ path: '/services/create', body: serviceSpec(one, context) })),
  ])
  const keyOf = ({ path, body }: (typeof creations)[number]): string => `${path} ${body.Name}`
  return creations.toSorted((a, b) => (keyOf(a) < keyOf(b) ? -1 : 1))
}

for (const name of NAMES.filter((one) => one !== 'forbidden')) {
  test(`${name}.yml gives the objects that docker stack deploy creates`, (t) => {
    const text = readFileSync(join(FOLDER, `${name}.json`), 'utf8').replaceAll(
      '/stacks/',
      `${FOLDER}/`,
    )
    const recorded = JSON.parse(text) as Recorded
    t.deepEqual(meant(JSON.parse(JSON.stringify(creationsOf(name)))), meant(recorded.creations))
    t.is(stackText(loaded(name).stack), recorded.config.stdout)
  })
}
