/**
 * Remembers which templates and images have run on this node, so that they can restart whatever the
 * policy says later. Task records alone are not enough, because the leader may delete a task before
 * it assigns the replacement.
 *
 * Without admission rules, the list is kept only in memory and is rebuilt from the task records
 * after a restart. It is written to disk as soon as the first rule arrives.
 */
import { hash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { writeFileDurably } from '../../base/durable-file.ts'
import { canonicalTemplate } from '../../control/model/task-template.ts'
import { removeDurably } from '../../host/files/durable-directory.ts'
import { admissionRules, admittedPath, readAdmitted } from '../../policy/admission/admitted-file.ts'
import type { Admission, AdmittedFile } from '../../policy/admission/admitted-file.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'
import type { Loops } from '../../store/loops/loop.ts'
import { StateWriter } from '../../store/loops/state-writer.ts'
import { isOnHostNetwork, type Task } from '../../store/tables/tasks.ts'
import type { Commit, StoreView } from '../../store/view.ts'

/** Enough for a rollback after several failed updates. Beyond it, the oldest one is forgotten. */
const ADMISSIONS_PER_SERVICE_MAX = 8

export class AdmittedTasks {
  readonly #store: StoreView
  readonly #dataDirectory: string
  readonly #writer: StateWriter<AdmittedFile | undefined>
  #services = new Map<string, readonly Admission[]>()
  /** The index in the file. Undefined if there is no file. */
  #savedIndex: number | undefined
  #unwatch: (() => void) | undefined

  constructor({ store, loops }: { store: StoreView; loops: Loops }, dataDirectory: string) {
    this.#store = store
    this.#dataDirectory = dataDirectory
    const path = admittedPath(dataDirectory)
    // A full disk must not stop a task. Its own record still shows that it was admitted.
    this.#writer = new StateWriter(loops, 'the list of admitted tasks', (file) =>
      file ? writeFileDurably(path, Buffer.from(JSON.stringify(file))) : removeDurably(path),
    )
  }

  /** Must be called before any task starts. */
  async open(records: readonly TaskRecord[]): Promise<void> {
    const file = await readAdmitted(this.#dataDirectory)
    this.#services = new Map(Object.entries(file?.services ?? {}))
    this.#savedIndex = file?.index
    for (const record of records) this.addRecord(record)
    this.#syncWithPolicy()
    this.#unwatch = this.#store.onCommit((commit) => this.#onCommit(commit))
  }

  async close(): Promise<void> {
    this.#unwatch?.()
    await this.#writer.close()
  }

  /** Without `digest`, an admission of the task's template with any image matches. */
  find(task: Task, digest?: string): Admission | undefined {
    const template = hashTemplate(task)
    return this.#services.get(task.serviceId)?.find((other) => matches(other, { template, digest }))
  }

  /** Resolves when the admission is on disk, if it needs to be. */
  async add(task: Task, details: Omit<Admission, 'template'>): Promise<void> {
    this.#put(task, details)
    await this.#writer.settled()
  }

  /** Adds a task whose record shows that it, or the task that it restarts, has been admitted. */
  addRecord({ task, status, imageDigest: digest }: TaskRecord): void {
    const hasStarted = status.container !== undefined || status.state === 'starting'
    if (digest === undefined && !hasStarted) return
    if (this.find(task, digest) === undefined) this.#put(task, { digest })
  }

  #put(task: Task, { digest, allowedPaths }: Omit<Admission, 'template'>): void {
    const added = { template: hashTemplate(task), digest, allowedPaths }
    const known = this.#services.get(task.serviceId) ?? []
    const same = known.find((other) => matches(other, added))
    if (same && same.digest === digest && isDeepStrictEqual(same.allowedPaths, allowedPaths)) return
    const all = [...known.filter((other) => other !== same), added]
    this.#services.set(task.serviceId, all.slice(-ADMISSIONS_PER_SERVICE_MAX))
    this.#save()
  }

  #onCommit(commit: Commit): void {
    if (commit.type === 'restored') {
      if (this.#isReplicaCurrent()) this.#forgetRemoved([...this.#services.keys()])
      this.#syncWithPolicy()
      return
    }
    for (const { table, id } of commit.changes) {
      if (table === 'services') this.#forgetRemoved([id])
      else if (table === 'policies') this.#syncWithPolicy()
    }
  }

  #forgetRemoved(serviceIds: readonly string[]): void {
    for (const id of serviceIds) {
      if (this.#store.get('services', id) === undefined && this.#services.delete(id)) this.#save()
    }
  }

  /** Creates the file when the first rule arrives, and deletes it when the last one is removed. */
  #syncWithPolicy(): void {
    if (this.#savedIndex === undefined) this.#save()
    else if (this.#isReplicaCurrent() && admissionRules(this.#store) === undefined) {
      this.#savedIndex = undefined
      this.#writer.request(undefined)
    }
  }

  /** After a restart, the replica may be older than the file. */
  #isReplicaCurrent(): boolean {
    return this.#store.index >= (this.#savedIndex ?? 0)
  }

  #save(): void {
    if (admissionRules(this.#store) === undefined) return
    this.#savedIndex = Math.max(this.#savedIndex ?? 0, this.#store.index)
    this.#writer.request({ index: this.#savedIndex, services: Object.fromEntries(this.#services) })
  }
}

function matches(a: Admission, b: Admission): boolean {
  const isSameImage = a.digest === undefined || b.digest === undefined || a.digest === b.digest
  return a.template === b.template && isSameImage
}

/** Leaves out the placement and the configs, which can change while a task keeps running. */
function hashTemplate(task: Task): string {
  const ContainerSpec = { ...task.spec.ContainerSpec, Configs: [] }
  const template = canonicalTemplate({ ...task.spec, ContainerSpec, Placement: {} })
  return hash('sha256', `${isOnHostNetwork(task)} ${template}`, 'base64url')
}
