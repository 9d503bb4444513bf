/** The daemon's side of a trial. `trial-files.ts` describes the states. */
import { chmod, copyFile, link, rename, rm, stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { syncPath, writeFileDurably } from '../../base/durable-file.ts'
import { SwarmError, errorText, hasErrno } from '../../base/errors.ts'
import { readJsonFile, readTextFile } from '../../base/json-file.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { bytesAboveReserve } from '../../host/disk-space.ts'
import {
  makeDirectoryDurably,
  removeDurably,
  renameDurably,
} from '../../host/files/durable-directory.ts'
import { packageVersion } from '../../host/program-files.ts'
import type { Installation, StagedRelease, Trial } from './installation.ts'
import { findObstacle, readLaunch, type Launch } from './launch.ts'
import { exists, isSameFile, isTrialRunning, trialFiles, type TrialFiles } from './trial-files.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** A longer problem is cut off, because it becomes part of a one-line reason. */
const PROBLEM_CHARACTERS_MAX = 500

type Attempt = Pick<Trial, 'attemptId' | 'version' | 'previousVersion'>

/** Returns the installation that this process runs from. Keep one per process. */
export async function openInstallation(): Promise<Installation> {
  return new LocalInstallation(await readLaunch('self'), packageVersion())
}

export class LocalInstallation implements Installation {
  readonly executable: string
  readonly #launch: Launch
  readonly #version: string
  readonly #files: TrialFiles
  readonly #queue = new SerialQueue()
  /** Whether this process has begun a trial, which starts once it has exited. */
  #hasBegun = false

  /** `version` is that of the running daemon. */
  constructor(launch: Launch, version: string) {
    this.executable = launch.executable
    this.#launch = launch
    this.#version = version
    this.#files = trialFiles(launch.executable)
  }

  async obstacle(): Promise<string | undefined> {
    const obstacle = await findObstacle(this.#launch)
    return obstacle && `${obstacle.problem}; ${obstacle.advice}`
  }

  trial(): Promise<Trial | undefined> {
    return this.#queue.run(() => this.#readTrial())
  }

  begin(release: StagedRelease, timeoutMs: number): Promise<void> {
    return this.#queue.run(async () => {
      const obstacle = await this.obstacle()
      if (obstacle !== undefined) throw new SwarmError('FAILED_PRECONDITION', obstacle)
      if (await isTrialRunning(this.#files)) {
        const trial = await this.#readTrial()
        if (trial?.state === 'running' && trial.attemptId === release.attemptId) return
        throw new SwarmError('FAILED_PRECONDITION', 'another release is still on trial')
      }
      try {
        await this.#prepare(release, timeoutMs)
        await rename(this.#files.next, this.executable)
      } catch (error) {
        await removeTree(this.#files.directory)
        const code = hasErrno(error, 'ENOSPC', 'EDQUOT', 'STORAGE_FULL')
          ? 'STORAGE_FULL'
          : 'FAILED_PRECONDITION'
        throw new SwarmError(code, `cannot replace ${this.executable}: ${errorText(error)}`, {
          cause: error,
        })
      }
      this.#hasBegun = true
      await syncPath(dirname(this.executable))
    })
  }

  confirm(): Promise<void> {
    return this.#queue.run(async () => {
      const trial = await this.#readTrial()
      if (trial?.state === 'confirmed') return
      if (trial?.state !== 'running' || this.#hasBegun) throw notOnTrial()
      await this.#keep()
    })
  }

  noteProblem(reason: string): Promise<void> {
    return this.#queue.run(async () => {
      const text = reason.replaceAll(/\s+/g, ' ').trim().slice(0, PROBLEM_CHARACTERS_MAX)
      if (!(await isTrialRunning(this.#files))) return
      if ((await readTextFile(this.#files.problem)) === text) return
      await writeFileDurably(this.#files.problem, Buffer.from(text))
    })
  }

  /** Makes everything that a rollback needs durable, without touching the executable. */
  async #prepare({ path, version, attemptId }: StagedRelease, timeoutMs: number): Promise<void> {
    const files = this.#files
    await removeDurably(files.directory)
    await makeDirectoryDurably(files.directory, 0o755)
    const { size } = await stat(path)
    if (size > (await bytesAboveReserve(files.directory))) {
      const needed = `${Math.ceil(size / 1024 ** 2)} MiB`
      throw new SwarmError('STORAGE_FULL', `its disk lacks the space for another ${needed}`)
    }
    await copyFile(path, files.candidate)
    await chmod(files.candidate, (await stat(this.executable)).mode & 0o777)
    await link(files.candidate, files.next)
    await link(this.executable, files.previous)
    await syncPath(files.candidate)
    await syncPath(files.previous)
    const seconds = Math.max(1, Math.ceil(timeoutMs / 1000))
    await writeFileDurably(files.timeout, Buffer.from(`${seconds}\n`))
    const attempt: Attempt = { attemptId, version, previousVersion: this.#version }
    await writeFileDurably(files.attempt, Buffer.from(JSON.stringify(attempt)))
  }

  async #keep(): Promise<void> {
    const files = this.#files
    try {
      await renameDurably(files.previous, files.retired)
    } catch (error) {
      // The watchdog was faster, and is about to stop this daemon.
      throw hasErrno(error, 'ENOENT') ? notOnTrial() : error
    }
    await writeFileDurably(files.confirmed, new Uint8Array())
    for (const path of [files.retired, files.candidate]) await rm(path, { force: true })
  }

  /** Returns undefined if the record is about other versions than the one that is running. */
  async #readTrial(): Promise<Trial | undefined> {
    const files = this.#files
    const attempt = decodeAttempt(await readJsonFile(files.attempt))
    if (attempt === undefined) return undefined
    const isNew = this.#version === attempt.version
    if (await isTrialRunning(files)) {
      if (isNew || this.#hasBegun) return { ...attempt, state: 'running' }
      if (await isSameFile(this.#launch.runningFile, files.previous)) {
        const reason = `${this.executable} cannot be restored, so the daemon runs from a copy`
        return { ...attempt, state: 'rolled-back', reason }
      }
      // Another version was copied into the candidate's inode, as `cp` does. It is not on trial.
      await this.#keep()
      return undefined
    }
    if ((await exists(files.retired)) || (await exists(files.confirmed))) {
      return isNew ? { ...attempt, state: 'confirmed' } : undefined
    }
    if (this.#version !== attempt.previousVersion) return undefined
    return { ...attempt, state: 'rolled-back', reason: await this.#readReason() }
  }

  async #readReason(): Promise<string> {
    const reason =
      (await readNote(this.#files.reason)) || 'the launcher could not record the reason'
    const problem = await readNote(this.#files.problem)
    return problem === '' ? reason : `${reason}: ${problem}`
  }
}

/** A power cut can leave zeros in place of the launcher's text. */
async function readNote(path: string): Promise<string> {
  return ((await readTextFile(path)) ?? '').replaceAll('\0', '').trim()
}

function notOnTrial(): SwarmError {
  return new SwarmError('FAILED_PRECONDITION', 'the running release is not on trial')
}

function decodeAttempt(value: unknown): Attempt | undefined {
  const { attemptId, version, previousVersion } = (value ?? {}) as Record<string, unknown>
  if (typeof attemptId !== 'string' || typeof version !== 'string') return undefined
  return typeof previousVersion === 'string' ? { attemptId, version, previousVersion } : undefined
}
