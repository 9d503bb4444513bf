/** The storage location, on disk or in memory, that a conformance suite opens repeatedly. */

/** A storage location. Each call to `store()` returns a store on it, as a new process would get. */
export interface StoragePlace<T> {
  store(): T
  dispose(): Promise<void>
}
