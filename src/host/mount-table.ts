/** Reads a process's mounts from `/proc/PID/mountinfo`. Source: proc_pid_mountinfo(5). */
import { readFileSync, realpathSync } from 'node:fs'
import { readFile } from 'node:fs/promises'

export const CGROUP_ROOT = '/sys/fs/cgroup'

export interface MountEntry {
  /** The mount point, relative to the process's root. */
  readonly point: string
  /** The file system's type, such as `ext4`. */
  readonly fileSystem: string
  /** The device or other source that is mounted. */
  readonly source: string
  /** The options of this mount, such as `ro` and `nosuid`, without those of its file system. */
  readonly options: readonly string[]
  readonly fileSystemOptions: readonly string[]
  /** Identifies the file system, as `major:minor`. */
  readonly device: string
  /** The directory in the file system that is mounted. */
  readonly root: string
  /** Whether mounts below this one propagate to and from its peers. */
  readonly isShared: boolean
  /** Whether this mount receives mounts from a master. A mount can be both shared and a slave. */
  readonly isSlave: boolean
}

/** Lists the mounts that a process sees. No file system is accessed, so no server is contacted. */
export async function readMountTable(pid = 'self'): Promise<readonly MountEntry[]> {
  return parseMountTable(await readFile(`/proc/${pid}/mountinfo`, 'utf8'))
}

export function parseMountTable(text: string): readonly MountEntry[] {
  return text
    .trimEnd()
    .split('\n')
    .map((line) => {
      const fields = line.split(' ')
      const separator = fields.indexOf('-', 6)
      const tags = fields.slice(6, separator)
      return {
        point: unescapeField(fields[4] ?? ''),
        fileSystem: fields[separator + 1] ?? '',
        source: unescapeField(fields[separator + 2] ?? ''),
        options: (fields[5] ?? '').split(','),
        fileSystemOptions: (fields[separator + 3] ?? '').split(','),
        device: fields[2] ?? '',
        root: unescapeField(fields[3] ?? ''),
        isShared: tags.some((tag) => tag.startsWith('shared:')),
        isSlave: tags.some((tag) => tag.startsWith('master:')),
      }
    })
}

/** Finds the mount that holds `path`, which must not contain symbolic links. */
export function findMount(table: readonly MountEntry[], path: string): MountEntry | undefined {
  // The sort is stable, so of several mounts at one point, the topmost stays last.
  return table
    .filter(({ point }) => isAtOrBelow(path, point))
    .toSorted((a, b) => a.point.length - b.point.length)
    .at(-1)
}

/** Finds the mount that holds an existing path, as this process sees it. */
export function findHostMount(path: string): MountEntry | undefined {
  const table = parseMountTable(readFileSync('/proc/self/mountinfo', 'utf8'))
  return findMount(table, realpathSync(path))
}

/** Whether `path` is `directory` or is inside it. Both must be normalised absolute paths. */
export function isAtOrBelow(path: string, directory: string): boolean {
  return directory === '/' || path === directory || path.startsWith(`${directory}/`)
}

function unescapeField(field: string): string {
  return field.replaceAll(/\\(\d{3})/g, (_, digits: string) => {
    return String.fromCharCode(Number.parseInt(digits, 8))
  })
}
