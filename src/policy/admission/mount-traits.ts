/** Finds the files and disks of a node that mounts expose, including those that volumes hide. */
import { isExternalVolume } from '../../store/specs/local-volume.ts'
import type { Labels, MountSpec } from '../../store/specs/spec.ts'
import type { Trait } from './traits.ts'

/** File systems that contain none of the node's files. */
const SEPARATE_TYPES = /^(?:tmpfs|nfs4?|cifs|smb3|ceph)$/

/** File systems that contain only what is on their `device`. */
const DISK_TYPES = /^(?:ext[234]|xfs|btrfs|f2fs|vfat|exfat|ntfs3?|iso9660|squashfs|erofs)$/

/** With one of these options, mount(8) ignores the type and treats `device` as a directory. */
const BIND_OPTION = /(?:^|,)[^\w,]*(?:r?bind|move)\b/

/** `prefix` is the field that lists the mounts. */
export function mountTraits(mounts: readonly MountSpec[], prefix: string): Trait[] {
  return mounts.flatMap(({ Type, Source: path = '', VolumeOptions }, index): Trait[] => {
    const field = `${prefix}[${index}]`
    if (Type === 'bind') {
      return [{ type: 'host-path', field: `${field}.Source`, path, subject: `mounting ${path}` }]
    }
    const options = VolumeOptions?.DriverConfig?.Options
    return Type === 'volume' ? volumeTraits(options, `${field}.VolumeOptions`) : []
  })
}

/** The traits never quote the option `o`, which may contain a password. */
function volumeTraits(options: Labels | undefined, field: string): Trait[] {
  if (!isExternalVolume(options)) return []
  const { type = '', device: path = '', o = '' } = options ?? {}
  const subject = `mounting ${path} through a volume`
  if (BIND_OPTION.test(o)) return [{ type: 'host-path', field, path, subject }]
  if (SEPARATE_TYPES.test(type)) return []
  const isDisk = DISK_TYPES.test(type)
  const other = `a volume of type "${type}", which can expose any file or disk of the node,`
  return [
    { type: 'device', field, subject: isDisk ? subject : other },
    isDisk
      ? { type: 'host-path', field, path, subject }
      : { type: 'host-path', field, path: undefined, subject: other },
  ]
}
