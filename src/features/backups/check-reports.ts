/** The outcome of a repository's last check, which a node reports in the status of its backups. */
import * as z from 'zod'
import type { Backup } from '../../store/tables/backups.ts'
import type { StoreView } from '../../store/view.ts'
import type { SnapshotJson } from './api-types.ts'
import { wallTimeText } from '../../base/clock.ts'

export const checkReportSchema = z.object({
  /** The version of the secret that described the repository. */
  secretId: z.string(),
  /** The last check that came to a result. */
  last: z
    .object({
      repositoryId: z.string(),
      checkedMs: z.int().min(0).max(8.64e15),
      /** The highest sequence number among the snapshots at that time. */
      sequence: z.int(),
      damage: z.string().optional(),
      /** Damaged pack files. The next check reads them again, as its sample would miss them. */
      packs: z.array(z.hex()).optional(),
    })
    .optional(),
  /** Why the checks since then have come to no result. */
  error: z.string().optional(),
})

export type CheckReport = z.infer<typeof checkReportSchema>
export type CheckResult = NonNullable<CheckReport['last']>

/** The store does not validate a report, because 0.4.0 must apply the entry in the same way. */
export function checkReportOf({ status }: Backup): CheckReport | undefined {
  return status.check === undefined ? undefined : checkReportSchema.safeParse(status.check).data
}

export function checkResults(store: StoreView): CheckResult[] {
  return store.list('backups').flatMap((backup) => checkReportOf(backup)?.last ?? [])
}

/** Describes a snapshot by the results of its repository. Damage outweighs any newer result. */
export function checkFields(
  results: readonly CheckResult[],
  sequence: number,
): Pick<SnapshotJson, 'Checked' | 'Damage'> {
  const newestFirst = results.toSorted((a, b) => b.checkedMs - a.checkedMs)
  const result =
    newestFirst.find(({ damage }) => damage !== undefined) ??
    newestFirst.find((other) => other.sequence >= sequence)
  return { Checked: result && wallTimeText(result.checkedMs), Damage: result?.damage }
}
