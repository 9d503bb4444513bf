/**
 * What a file names beside itself: relative paths become absolute, and the variables of a service
 * come together from its files, itself and the client.
 */
import { existsSync } from 'node:fs'
import { isAbsolute, join } from 'node:path'
import type { Variables } from '../interpolate.ts'
import { PathError } from '../problem.ts'
import type { Service, StackFile } from '../schema.ts'
import type { Mount } from '../short-forms.ts'
import { readEnvFile } from '../variable-files.ts'

/** Where relative paths begin, and what the client's variables are. */
interface Surroundings {
  readonly directory: string
  readonly variables: Variables
}

interface Placing extends Surroundings {
  readonly notice: (message: string) => void
}

/** @throws PathError, INVALID_ARGUMENT */
export function placeContent(content: StackFile, at: Placing): StackFile {
  const { services = {}, secrets = {}, configs = {} } = content
  const placeFile = <T extends { readonly file?: string }>(one: T): T =>
    one.file === undefined ? one : { ...one, file: absolutePath(one.file, at) }
  return {
    ...content,
    services: mapValues(services, (service, name) => placeService(service, name, at)),
    secrets: mapValues(secrets, placeFile),
    configs: mapValues(configs, placeFile),
  }
}

/** A path from the directory, `~` being the user's own. */
export function absolutePath(path: string, { directory, variables }: Surroundings): string {
  const home = variables['HOME']
  const found = path.startsWith('~') && home !== undefined ? path.replace('~', home) : path
  return isAbsolute(found) ? found : join(directory, found)
}

function placeService(service: Service, name: string, at: Placing): Service {
  const environment = environmentOf(service, name, at)
  const placeMount = (mount: Mount): Mount =>
    mount.type !== 'bind' || mount.source === undefined
      ? mount
      : { ...mount, source: absolutePath(mount.source, at) }
  return {
    ...service,
    ...(Object.keys(environment).length === 0 ? {} : { environment }),
    ...(service.volumes === undefined ? {} : { volumes: service.volumes.map(placeMount) }),
  }
}

/** Null: the variable has no value, and the image's own counts. */
function environmentOf(
  { env_file: files = [], environment: own = {} }: Service,
  name: string,
  at: Placing,
): Record<string, string | null> {
  // As with `docker stack`, the client's variable replaces a value that is absent or empty.
  const clientValue = (value: string | null, variable: string): string | null => {
    const result = (value ?? '') === '' ? (at.variables[variable] ?? value) : value
    if (value === '' && result !== '') {
      at.notice(
        `Service ${name}: the empty variable ${variable} takes its value from the shell or .env, ` +
          'as with docker stack. Unset it there to keep it empty.',
      )
    }
    return result
  }
  const found: Record<string, string | null> = {}
  for (const [index, one] of files.entries()) {
    const { path = '', required = true } = typeof one === 'string' ? { path: one } : one
    const file = absolutePath(path, at)
    if (!required && !existsSync(file)) continue
    if (!existsSync(file)) {
      const where = ['services', name, 'env_file', index]
      throw new PathError(where, `there is no file ${file}`)
    }
    for (const [variable, value] of Object.entries(readEnvFile(file))) {
      const known = clientValue(value, variable)
      if (known !== null) found[variable] = known
    }
  }
  return { ...found, ...mapValues(own, clientValue) }
}

function mapValues<T, R>(
  members: Readonly<Record<string, T>>,
  change: (value: T, name: string) => R,
): Record<string, R> {
  return Object.fromEntries(
    Object.entries(members).map(([name, value]) => [name, change(value, name)]),
  )
}
