/** Reads back how a container was created, from its `config.json`. */
import { join } from 'node:path'
import * as z from 'zod'
import { readJsonFile } from '../../base/json-file.ts'
import type { WritableLayer } from '../capabilities.ts'
import { INIT_PATH } from './init.ts'
import { IMAGE_ANNOTATION } from './spec.ts'

const bundleSchema = z.object({
  mounts: z.array(z.object({ destination: z.string() })),
  annotations: z.record(z.string(), z.string()),
  linux: z.object({
    namespaces: z.array(z.object({ type: z.string(), path: z.string().optional() })),
  }),
})

interface Bundle {
  /** Digest of the image's manifest. Undefined if an older release created the container. */
  readonly imageDigest: string | undefined
  readonly mountPoints: readonly string[]
  /** Path of the network namespace that the container joined, if it was prepared beforehand. */
  readonly networkNamespace: string | undefined
}

/** Returns undefined if the container has exited, or runs as a plain process. */
export async function readBundle(directory: string): Promise<Bundle | undefined> {
  const { data } = bundleSchema.safeParse(await readJsonFile(join(directory, 'config.json')))
  if (data === undefined) return undefined
  const mountPoints = data.mounts.map(({ destination }) => destination)
  const networkNamespace = data.linux.namespaces.find(({ type }) => type === 'network')?.path
  return { imageDigest: data.annotations[IMAGE_ANNOTATION], mountPoints, networkNamespace }
}

/** Implements the `diff` capability for any executor whose root is an overlay. */
export async function writableLayer(directory: string): Promise<WritableLayer> {
  const { imageDigest, mountPoints = [] } = (await readBundle(directory)) ?? {}
  // A stopped container is opened without its init program, so its bundle does not list it.
  return { upper: join(directory, 'upper'), imageDigest, mountPoints: [...mountPoints, INIT_PATH] }
}
