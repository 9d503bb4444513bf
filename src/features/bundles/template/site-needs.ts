/** Lists what a site must supply for a stack: variables, secrets and external objects. */
import { byName } from '../../../base/wording.ts'
import { isReferenced } from '../../../compose/file-references.ts'
import type { LoadedStack } from '../../../compose/load.ts'
import { networkSpecs } from '../../../compose/specs/object-specs.ts'
import { absolutePath } from '../../../compose/specs/resolve-content.ts'
import { nameInSwarm, objectName } from '../../../compose/stack-names.ts'
import { bareNames, parseEnvFile } from '../../../compose/variable-files.ts'
import { fileName } from './bundle-paths.ts'
import { dotEnvOf, envFilesOf, type Template } from './template.ts'
import { secretOf, type VariableUse } from './variable-survey.ts'

type Needs = Pick<Template, 'variables' | 'secrets' | 'externals' | 'dotEnvServices'>

/** @param uses the uses of variables that the site may set */
export function siteNeeds(loaded: LoadedStack, name: string, uses: readonly VariableUse[]): Needs {
  const { stack } = loaded
  const secrets = Object.entries(stack.secrets)
    .filter(([key, { driver }]) => driver === undefined && isReferenced(stack, 'secrets', key))
    .map(([key, secret]) => {
      const inTemplate = uses.filter(({ path }) => secretOf(path) === key).map((use) => use.name)
      const variables = [...new Set([secret.environment ?? [], inTemplate].flat())]
      const file = secret.file === undefined ? undefined : fileName(secret.file)
      return { name: objectName({ stack, name }, 'secrets', key), file, variables }
    })
  const objects = (['configs', 'volumes'] as const).flatMap((section) =>
    Object.entries<{ readonly name?: string; readonly external?: boolean }>(stack[section])
      .filter(([, { external }]) => external === true)
      .map(([key, object]) => ({
        kind: section.slice(0, -1),
        name:
          section === 'volumes'
            ? nameInSwarm(name, key, object)
            : objectName({ stack, name }, section, key),
      })),
  )
  const networks = networkSpecs(stack, name)
    .external.filter((item) => stack.dialect === 'swarm' || !['host', 'none'].includes(item))
    .map((item) => ({
      kind: 'network',
      name: item,
    }))
  return {
    variables: variablesOf(loaded, uses),
    secrets,
    externals: [...objects, ...networks],
    dotEnvServices: Object.entries(stack.services).flatMap(([key, service]) =>
      dotEnvOf(service) === undefined ? [] : key,
    ),
  }
}

function variablesOf(loaded: LoadedStack, uses: readonly VariableUse[]): Needs['variables'] {
  const plain = { fallback: undefined, reason: '' }
  const all = [
    ...uses.filter(({ path }) => secretOf(path) === undefined),
    ...Object.values(loaded.stack.configs).flatMap(({ environment: name }) =>
      name === undefined ? [] : { ...plain, name, isMissing: true },
    ),
    ...optionalNames(loaded).map((name) => ({ ...plain, name, isMissing: false })),
  ]
  return [...Map.groupBy(all, ({ name }) => name)]
    .toSorted(([a], [b]) => byName(a, b))
    .map(([name, group]) => {
      const isRequired = group.some(({ isMissing }) => isMissing)
      const fallback = group.find((use) => use.fallback !== undefined)?.fallback
      return {
        name,
        isRequired,
        fallback: isRequired ? undefined : (loaded.variables[name] ?? fallback),
        description: group.find(({ reason }) => reason !== '')?.reason,
      }
    })
    .map((variable) => (variable.name === PROFILES ? { ...variable, fallback: '' } : variable))
}

const PROFILES = 'COMPOSE_PROFILES'

/** A name without a value, in `environment` or an `env_file`, is passed on if the site sets it. */
function optionalNames(loaded: LoadedStack): string[] {
  return Object.values(loaded.stack.services).flatMap((service) => {
    const inFiles = envFilesOf(service).flatMap(({ path = '', format = loaded.stack.dialect }) => {
      const file = absolutePath(path, loaded)
      const text = loaded.access.kindOf(file) === 'file' ? loaded.access.readText(file) : ''
      if (format === 'compose') return bareNames(text, file).map((name) => [name, null] as const)
      return parseEnvFile(text, file).map(({ name, value }) => [name, value] as const)
    })
    const names = [...Object.entries(service.environment ?? {}), ...inFiles]
      .filter(([, value]) => value === null)
      .map(([name]) => name)
    return service.profiles?.length ? [...names, PROFILES] : names
  })
}
