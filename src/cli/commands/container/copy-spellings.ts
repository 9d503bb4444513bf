/**
 * Stops a copy before one of its files replaces another. That happens on a file system that ignores
 * case and Unicode normalisation, as a Mac's does by default.
 */
import { fromByteString } from '../../../host/files/rooted-files.ts'
import type { Directory, FileLocation } from '../../../host/files/rooted-files.ts'
import { CommandError } from '../../parser/command.ts'

/** The paths that one copy has written. */
export class Spellings {
  readonly #root: Directory
  /** The latest path that was written, by its folded form. */
  readonly #paths = new Map<string, string>()

  constructor(root: Directory) {
    this.#root = root
  }

  /** Records a path, unless an earlier one has the same folded form. Then it needs a `check`. */
  maybeAdd(path: string): boolean {
    const folded = fold(path)
    if (this.#paths.has(folded)) return false
    this.#paths.set(folded, path)
    return true
  }

  /** @throws CommandError if writing an entry at this location would replace an earlier one */
  async check({ path, stats }: FileLocation): Promise<void> {
    const folded = fold(path)
    const earlier = this.#paths.get(folded)
    this.#paths.set(folded, path)
    // Directories are merged, which loses nothing.
    if (earlier === undefined || earlier === path || stats?.isDirectory() !== false) return
    // A file system that ignores case lists only one of the two spellings.
    if ((await this.#isListed(earlier)) && (await this.#isListed(path))) return
    throw new CommandError(
      `cannot copy both "${fromByteString(earlier)}" and "${fromByteString(path)}", because this ` +
        'file system treats them as the same name; use "-" as the destination to get a tar archive',
    )
  }

  /** Whether every component of a resolved path exists with exactly this spelling. */
  async #isListed(path: string): Promise<boolean> {
    const names = path.split('/')
    for (const [index, name] of names.entries()) {
      await using parent = await this.#root.findDirectory(names.slice(0, index).join('/'))
      if (!(await parent.names()).includes(name)) return false
    }
    return true
  }
}

function fold(path: string): string {
  return fromByteString(path).normalize().toLowerCase()
}
