/** Handles the `build` sections that a deployment does not build. */
import type { LoadedStack, Stack } from '../../compose/load.ts'
import { ApiError } from '../../client/connection.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import type { CommandContext } from '../parser/command.ts'
import type { DeployContext } from '../../stack/deploy-context.ts'
import type { DeployOptions } from '../../stack/deployment.ts'
import { missingSource } from '../../compose/builds.ts'

/**
 * Says that nothing is built. A service without `image` needs the result of an earlier build: its
 * generated name must never be pulled from a registry, where it would be someone else's image.
 * @param named the stack after the images of its builds have been named
 * @throws INVALID_ARGUMENT with file and line
 */
export async function checkUnbuiltImages(
  { client, console }: CommandContext,
  { stack, errorAt }: LoadedStack,
  named: Stack,
): Promise<void> {
  const services = Object.entries(stack.services).filter(([, { build }]) => build !== undefined)
  for (const [name, { image = '' }] of services) {
    if (image !== '') continue
    const generated = named.services[name]?.image ?? ''
    try {
      await new SwarmApi(client).image(generated)
    } catch (error) {
      if (!(error instanceof ApiError) || error.status !== 404) throw error
      const message = `this node has no image ${generated}: pass --build to build it`
      throw errorAt(['services', name, 'build'], message)
    }
  }
  if (services.length === 0) return
  const names = services.map(([name]) => name).join(', ')
  console.writeError(`Using the existing images for ${names}. Pass --build to build them first.\n`)
}

/**
 * Published projects often keep the `build` section of an image that is ready to pull. Returns
 * `named` without the sections whose sources are absent.
 * @throws INVALID_ARGUMENT if such a service's image is not available either
 */
export async function withoutAbsentBuilds(
  context: DeployContext,
  loaded: LoadedStack,
  named: Stack,
  { registryAuth }: Pick<DeployOptions, 'registryAuth'>,
): Promise<Stack> {
  const services = { ...named.services }
  const entries = Object.entries(services).map(([name, { build, ...service }]) => {
    return { name, service, isBuilt: build !== undefined, missing: missingSource(loaded, build) }
  })
  const notices: Error[] = []
  const available = new Set(
    entries.flatMap((each) => (each.isBuilt && !each.missing ? each.service.image : [])),
  )
  for (const { name, service, missing } of entries) {
    if (missing === undefined) continue
    const { image = '' } = service
    const report = (text: string): Error => loaded.errorAt(['services', name, 'build'], text)
    // A generated name must not be looked up in a registry.
    const area = loaded.stack.services[name]?.image ? 'distribution' : 'images'
    try {
      if (!available.has(image)) {
        const headers = registryAuth?.(image) ?? {}
        await context.client.call('GET', `/${area}/${encodeURIComponent(image)}/json`, { headers })
      }
    } catch (error) {
      if (!(error instanceof ApiError) || error.status !== 404) throw error
      throw report(
        `${missing} does not exist, and the image is not available either: ${error.message}`,
      )
    }
    available.add(image)
    notices.push(report(`${missing} does not exist, so the existing image is deployed`))
    services[name] = service
  }
  for (const { message } of notices) context.warn(message)
  return { ...named, services }
}
