import { existsSync, readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { loadStack, type LoadedStack } from './load.ts'
import { localFiles } from './local-files.ts'
import { secretOrConfigBody, networkSpecs } from './specs/object-specs.ts'
import { buildServiceSpec } from './specs/service-spec.ts'
import { formatStack } from './stack-text.ts'
import { ENVIRONMENT } from './testdata/environment.ts'

const FOLDER = join(import.meta.dirname, 'testdata/stacks')
const NAMES = readdirSync(FOLDER).flatMap((file) => /^([^.]+)\.json$/.exec(file)?.[1] ?? [])

interface Recording {
  readonly config: { readonly stdout: string }
  readonly creations: readonly { readonly path: string; readonly body: { readonly Name: string } }[]
}

/**
 * Removes the values that Go encodes for unset fields: null and, for some fields, an empty string
 * or false.
 */
function withoutUnset(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(withoutUnset)
  if (typeof value !== 'object' || value === null) return value
  const isUnset = (name: string, member: unknown): boolean =>
    member === null ||
    (member === '' && ['Data', 'Order', 'Scope'].includes(name)) ||
    (member === false && name.startsWith('Config')) ||
    name === 'Ingress' ||
    // Docker ignores the keys that set these labels.
    ['skein.devices', 'skein.privileged', 'skein.userns'].includes(name)
  return Object.fromEntries(
    Object.entries(value)
      .filter(([name, member]) => !isUnset(name, member))
      .map(([name, member]) => [name, withoutUnset(member)]),
  )
}

function loadCase(name: string): LoadedStack {
  const override = join(FOLDER, `${name}.more.yml`)
  const files = [join(FOLDER, `${name}.yml`), ...(existsSync(override) ? [override] : [])]
  return loadStack(files, { access: localFiles, environment: ENVIRONMENT })
}

function buildRequests(name: string): object[] {
  const { stack, withLocation } = loadCase(name)
  const scope = { name: 'st', variables: ENVIRONMENT, access: localFiles }
  const bodies = (kind: 'secrets' | 'configs'): { readonly Name: string }[] =>
    Object.keys(stack[kind])
      .filter((key) => stack[kind][key]?.external !== true)
      .map((key) => secretOrConfigBody(stack, kind, key, scope))
  const [secrets, configs] = [bodies('secrets'), bodies('configs')]
  const ids = { get: (item: string) => `id-of-${item}` } as unknown as ReadonlyMap<string, string>
  const context = { stack, name: 'st', secrets: ids, configs: ids }
  const services = Object.keys(stack.services).toSorted()
  const creations = withLocation(() => [
    ...configs.map((body) => ({ path: '/configs/create', body })),
    ...networkSpecs(stack, 'st').own.map((body) => ({ path: '/networks/create', body })),
    ...secrets.map((body) => ({ path: '/secrets/create', body })),
    ...services.map((item) => ({
      path: '/services/create',
      body: buildServiceSpec(item, context),
    })),
  ])
  const keyOf = ({ path, body }: (typeof creations)[number]): string => `${path} ${body.Name}`
  return creations.toSorted((a, b) => (keyOf(a) < keyOf(b) ? -1 : 1))
}

for (const name of NAMES.filter((item) => item !== 'forbidden')) {
  test(`${name}.yml produces the same objects as docker stack deploy`, (t) => {
    const text = readFileSync(join(FOLDER, `${name}.json`), 'utf8').replaceAll(
      '/stacks/',
      `${FOLDER}/`,
    )
    const recorded = JSON.parse(text) as Recording
    t.deepEqual(
      withoutUnset(JSON.parse(JSON.stringify(buildRequests(name)))),
      withoutUnset(recorded.creations),
    )
    t.is(formatStack(loadCase(name).stack), recorded.config.stdout)
  })
}
