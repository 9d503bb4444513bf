/** Reads and rotates the logs of a node's tasks, whichever monitor writes them. */
import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/log.ts'
import { logDriverOf } from '../../store/specs/log-driver.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { followLog } from '../operations/follow-log.ts'
import type { ProcessSession } from '../operations/process-session.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { logLimits } from './log-limits.ts'
import { LogRotation } from './log-rotation.ts'
import { OpenReaders } from './open-readers.ts'
import { readTaskLog, type LogLine, type LogQuery } from './task-log.ts'

export class TaskLogs {
  /** Rotation keeps the files that these readers still need. */
  readonly readers = new OpenReaders()
  readonly #clock: Clock

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** See {@link readTaskLog}. `isFinished` tells a follower that the task will write no more. */
  read(
    directory: string,
    query: LogQuery,
    isFinished: () => Promise<boolean>,
  ): AsyncGenerator<readonly LogLine[]> {
    const components = { clock: this.#clock, readers: this.readers, isFinished }
    return readTaskLog(new TaskFiles(directory), query, components)
  }

  /** Returns a session with the task's new output, for monitors that clients cannot attach to. */
  follow(directory: string): ProcessSession {
    return followLog({ clock: this.#clock, readers: this.readers }, new TaskFiles(directory))
  }

  rotation(directory: string, task: Task, log: Logger): LogRotation {
    const components = { clock: this.#clock, log, readers: this.readers }
    return new LogRotation(components, new TaskFiles(directory), logLimits(logDriverOf(task)))
  }
}
