/** Runs asynchronous tasks one at a time, in the order of submission. */
export class SerialQueue {
  /** Settles when the last task has ended. Never rejects. */
  #tail: Promise<unknown> = Promise.resolve()
  #size = 0

  /** Number of tasks that are waiting or running. */
  get size(): number {
    return this.#size
  }

  /** Runs `task` after all earlier ones have finished, whether or not they failed. */
  run<T>(task: () => Promise<T>): Promise<T> {
    this.#size += 1
    const result = this.#tail.then(task)
    const onSettled = (): void => {
      this.#size -= 1
    }
    this.#tail = result.then(onSettled, onSettled)
    return result
  }

  /** Resolves when all tasks submitted so far have finished. */
  async settled(): Promise<void> {
    await this.#tail
  }
}

/** One queue per key, so that tasks with the same key run one at a time. */
export class SerialQueues {
  readonly #queues = new Map<string, SerialQueue>()

  async run<T>(key: string, task: () => Promise<T>): Promise<T> {
    const queue = this.#queues.get(key) ?? new SerialQueue()
    this.#queues.set(key, queue)
    try {
      return await queue.run(task)
    } finally {
      if (queue.size === 0) this.#queues.delete(key)
    }
  }
}
