/** The body of `POST /volumes/create`. Source: Docker Engine API 1.50, `VolumeCreateOptions`. */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import type { VolumeRequest } from '../../store/specs/local-volume.ts'
import { decode } from '../../http/decode.ts'
import { labels } from '../../http/schema-fields.ts'

const FILE_NAME = /^(?!\.\.?$)[^\0\u0100-\uffff]{1,255}$/

/** `POST /volumes/create`. */
export const volumeBody = z
  .looseObject({
    Name: z.string(),
    Driver: z.string(),
    DriverOpts: labels,
    Labels: labels,
    ClusterVolumeSpec: z.looseObject({}),
  })
  .exactPartial()

/** `POST /skein/volumes/{name}/edits`. */
export const editsBody = z.object({
  Files: z.array(
    z.object({
      Path: z
        .string()
        .max(4096)
        .refine(
          (path) => path.split('/').every((name) => FILE_NAME.test(name)),
          'must be a path inside the volume',
        ),
      Mode: z.int().nonnegative(),
      SizeBytes: z.int().nonnegative(),
      ModifiedSeconds: z.int().nonnegative(),
      Digest: z.string().optional(),
      Content: z.base64().optional(),
      Overwrite: z.boolean().optional(),
    }),
  ),
})

/** @throws INVALID_ARGUMENT */
export function decodeVolumeRequest(value: unknown): VolumeRequest {
  const body = decode(volumeBody, value)
  const { Name: name = '', Driver: driver = '', DriverOpts: options, Labels: volumeLabels } = body
  if (body.ClusterVolumeSpec !== undefined && (driver === '' || driver === 'local')) {
    const message =
      `create ${name}: cluster volumes are not supported; create a volume on each node, ` +
      'with the option type=nfs or type=cifs if the nodes must share files'
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  return { name, driver, options, labels: volumeLabels }
}
