/** Helpers for the tests of scheduled backups. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { SnapshotJson } from '../../src/features/backups/api-types.ts'
import type { BackupJson } from '../../src/api/services/backup-json.ts'
import type { Problem } from '../../src/api/problems/problem.ts'
import { api, run, until, type Daemon } from '../../scripts/daemon-process.ts'

export const PASSWORD = 'correct-horse-battery'
export const BACKUP_TIMEOUT_MS = 120_000

/** A repository in a directory, as plain restic sees it. */
export class DirectoryRepository {
  readonly path: string
  /** The file with its settings. */
  readonly file: string

  constructor(directory: string) {
    this.path = join(directory, 'repository')
    this.file = join(directory, 'repository.env')
    writeFileSync(this.file, `RESTIC_REPOSITORY=${this.path}\nRESTIC_PASSWORD=${PASSWORD}\n`)
  }

  async restic(...args: readonly string[]): Promise<string> {
    const env = { RESTIC_REPOSITORY: this.path, RESTIC_PASSWORD: PASSWORD }
    const { code, stdout, stderr } = await run('restic', ['--no-cache', ...args], { env })
    if (code !== 0) throw new Error(`restic ${args.join(' ')}: ${stderr}`)
    return stdout
  }
}

/** Returns the flags for a service that is backed up to the secret `repository`. */
export function backupLabels(schedule: string): string[] {
  return ['--label', `skein.backup=${schedule}`, '--label', 'skein.backup.repository=repository']
}

export async function backupOf(manager: Daemon, service: string): Promise<BackupJson | undefined> {
  const json = await api(manager.socket, 'GET', `/services/${service}`)
  return (json as { SkeinBackups?: BackupJson[] }).SkeinBackups?.[0]
}

/** Waits until the service reports a snapshot that began after `sinceMs`, and returns its ID. */
export function untilSnapshot(manager: Daemon, service: string, sinceMs = 0): Promise<string> {
  const probe = async (): Promise<string | undefined> => {
    const { LastSnapshot, LastTime = '', Error: error } = (await backupOf(manager, service)) ?? {}
    if (Date.parse(LastTime) > sinceMs) return LastSnapshot
    throw new Error(error ?? 'no error')
  }
  return until(`a snapshot of ${service}`, probe, BACKUP_TIMEOUT_MS)
}

export async function listSnapshots(daemon: Daemon, Volume: string): Promise<SnapshotJson[]> {
  return (await api(daemon.socket, 'POST', '/skein/snapshots/list', { Volume })) as SnapshotJson[]
}

export async function backupProblems(manager: Daemon): Promise<Problem[]> {
  const { Problems } = (await api(manager.socket, 'GET', '/skein/status')) as {
    Problems: Problem[]
  }
  return Problems.filter(({ Kind }) => Kind.startsWith('backup-'))
}

export function untilBackupProblem(manager: Daemon, reason: RegExp): Promise<Problem> {
  const probe = async (): Promise<Problem | undefined> => {
    const problems = await backupProblems(manager)
    const found = problems.find(({ Reason }) => reason.test(Reason))
    if (found === undefined) throw new Error(JSON.stringify(problems))
    return found
  }
  return until(`the problem ${reason.source}`, probe, BACKUP_TIMEOUT_MS)
}
