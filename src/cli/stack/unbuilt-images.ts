/** Handles the `build` sections of a stack that is deployed without `--build`. */
import type { LoadedStack, Stack } from '../../compose/load.ts'
import { ApiError } from '../../client/connection.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import type { CommandContext } from '../parser/command.ts'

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
