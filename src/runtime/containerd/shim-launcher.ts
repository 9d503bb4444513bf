/**
 * Keeps a task's environment out of containerd's database. containerd stores every container's
 * configuration on disk, so it is given one without the `process` section. It starts the shim
 * through a script (`runtime_path`), which links the complete `config.json`, kept in memory, into
 * the bundle and then becomes the real shim. A task that bypasses the script cannot start at all.
 *
 * ```
 *   <data>/containerd/
 *     containerd-shim-runc-v2   the script, under the name of each shim
 *     tasks/<id>                a link to the directory of each task that is in use
 * ```
 */
import { existsSync } from 'node:fs'
import { mkdir, rename, rm, symlink, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { readTextFile } from '../../base/json-file.ts'
import type { TaskFiles } from '../shared/task-files.ts'

/** The file in a task's directory that holds the path of containerd's bundle. */
const BUNDLE_FILE = 'shim-bundle'

/**
 * Runs in the bundle, which is named after the task. Like containerd, it looks for the shim on the
 * PATH and then next to containerd. The shim writes the environment of each exec process to a file
 * in XDG_RUNTIME_DIR, or else in /tmp.
 */
const SCRIPT = `#!/bin/sh
name=\${0##*/} task=\${0%/*}/tasks/\${PWD##*/}
shim=$(command -v "$name") || shim=$(dirname "$(readlink "/proc/$PPID/exe")")/$name
if [ ! -x "$shim" ]; then
  echo "$name is not installed in a directory on the PATH of containerd" >&2
  exit 1
fi
if [ -d "$task" ]; then
  ln -sf "$task/config.json" config.json && printf %s "$PWD" >"$task/${BUNDLE_FILE}" || exit
fi
export XDG_RUNTIME_DIR="\${XDG_RUNTIME_DIR:-/run}"
exec "$shim" "$@"
`

export class ShimLauncher {
  /** The path of the script. */
  readonly path: string
  readonly #links: string

  /** `shim` is a name such as `io.containerd.runc.v2`. */
  constructor(dataDirectory: string, shim: string) {
    const program = ['containerd-shim', ...shim.split('.').slice(-2)].join('-')
    this.path = join(dataDirectory, 'containerd', program)
    this.#links = join(dataDirectory, 'containerd', 'tasks')
  }

  /** Lets the script find a task, and marks the task's container as being in use. */
  async register({ id, directory }: TaskFiles): Promise<void> {
    await installScript(this.path, SCRIPT, id)
    await mkdir(this.#links, { recursive: true, mode: 0o700 })
    await this.unregister(id)
    await symlink(directory, join(this.#links, id))
  }

  async unregister(id: string): Promise<void> {
    await rm(join(this.#links, id), { force: true })
  }

  /** Returns false if the task has been released, or its directory has been deleted. */
  isRegistered(id: string): boolean {
    return existsSync(join(this.#links, id))
  }
}

/** Returns the bundle that containerd created for a task, once its shim has been started. */
export function shimBundleOf(directory: string): Promise<string | undefined> {
  return readTextFile(join(directory, BUNDLE_FILE))
}

/** Writes a script unless it is up to date. `writer` must differ between concurrent calls. */
export async function installScript(path: string, text: string, writer: string): Promise<void> {
  if ((await readTextFile(path)) === text) return
  await mkdir(dirname(path), { recursive: true, mode: 0o700 })
  const temporary = `${path}.${writer}`
  await writeFile(temporary, text, { mode: 0o700 })
  await rename(temporary, path)
}
