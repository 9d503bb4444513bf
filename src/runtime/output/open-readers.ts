/**
 * Tracks the open readers of each task's log. Rotation consults them before it deletes anything.
 */
import type { LogReader } from './log-file.ts'

interface TaskDirectory {
  readonly directory: string
}

/** The open readers of one executor's tasks. */
export class OpenReaders {
  /** The task directory of each reader. */
  readonly #directories = new Map<LogReader, string>()

  /** Registers `reader`. When `scope` is disposed, the reader is disposed and unregistered. */
  add<Reader extends LogReader>(
    files: TaskDirectory,
    reader: Reader,
    scope: DisposableStack,
  ): Reader {
    this.#directories.set(reader, files.directory)
    scope.defer(() => this.#directories.delete(reader))
    return scope.use(reader)
  }

  forTask(files: TaskDirectory): LogReader[] {
    const entries = [...this.#directories].filter(([, directory]) => directory === files.directory)
    return entries.map(([reader]) => reader)
  }
}
