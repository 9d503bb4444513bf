/** The settings and states of a rolling update or a rollback. */
import type { UpdateConfig } from '../../store/specs/spec.ts'
import { activeUpdateConfig, type Service } from '../../store/tables/services.ts'
import { NS_PER_MS } from '../../base/numbers.ts'

/** Default time for which a new task is monitored: 5 s. */
const UPDATE_MONITOR_DEFAULT_MS = 5_000

/** An update configuration with Docker's defaults filled in. */
export interface UpdateSettings {
  readonly parallelism: number
  readonly delayMs: number
  readonly monitorMs: number
  readonly maxFailureRatio: number
  readonly failureAction: 'pause' | 'continue' | 'rollback'
  readonly order: 'stop-first' | 'start-first'
}

export function updateSettings(service: Service): UpdateSettings {
  return settingsOf(activeUpdateConfig(service))
}

/** Fills in the defaults of an update or rollback configuration. */
export function settingsOf(specified: UpdateConfig | undefined): UpdateSettings {
  const config = specified ?? { Parallelism: 1 }
  const monitorNs = config.Monitor ?? 0
  return {
    parallelism: config.Parallelism ?? 0,
    delayMs: (config.Delay ?? 0) / NS_PER_MS,
    monitorMs: monitorNs > 0 ? monitorNs / NS_PER_MS : UPDATE_MONITOR_DEFAULT_MS,
    maxFailureRatio: config.MaxFailureRatio ?? 0,
    failureAction: config.FailureAction ?? 'pause',
    order: config.Order ?? 'stop-first',
  }
}

export function isPaused(state: string | undefined): boolean {
  return state === 'paused' || state === 'rollback_paused'
}

export function isInProgress(state: string | undefined): boolean {
  return state === 'updating' || state === 'rollback_started'
}

/** The update keeps its start time. If it has none, that is `at`. */
export function withUpdateStatus(
  service: Service,
  at: string,
  status: Omit<NonNullable<Service['updateStatus']>, 'startedAt'>,
): Service {
  return {
    ...service,
    updateStatus: { ...status, startedAt: service.updateStatus?.startedAt ?? at },
  }
}

export function isRollingBack({ updateStatus }: Service): boolean {
  return updateStatus?.state === 'rollback_started' || updateStatus?.state === 'rollback_paused'
}
