/**
 * Schemas of the bodies of `/swarm/*`, `/nodes/{id}/update` and Skein's own
 * `/skein/swarm/join-tokens`. Source: Docker Engine API 1.50.
 */
import * as z from 'zod'
import {
  anyCase,
  driver,
  integer,
  labels,
  stringList,
  nonNegativeInt,
} from '../../http/schema-fields.ts'
import { MANAGER_COUNTS } from '../../store/specs/manager-target.ts'

const text = z.string()
const availability = anyCase(['', 'active', 'pause', 'drain']).default('')

const raft = z
  .looseObject({
    SnapshotInterval: nonNegativeInt,
    KeepOldSnapshots: nonNegativeInt,
    LogEntriesForSlowFollowers: nonNegativeInt,
    ElectionTick: nonNegativeInt,
    HeartbeatTick: nonNegativeInt,
  })
  .exactPartial()

const externalCa = z
  .looseObject({ Protocol: text, URL: text, Options: labels, CACert: text })
  .exactPartial()

const caConfig = z
  .looseObject({
    NodeCertExpiry: integer,
    ExternalCAs: z.array(externalCa),
    SigningCACert: text,
    SigningCAKey: text,
    ForceRotate: nonNegativeInt,
  })
  .exactPartial()

/** `POST /swarm/update`. */
export const clusterSpec = z
  .looseObject({
    Name: text,
    Labels: labels,
    Orchestration: z.looseObject({ TaskHistoryRetentionLimit: z.int() }).exactPartial(),
    Raft: raft,
    Dispatcher: z.looseObject({ HeartbeatPeriod: nonNegativeInt }).exactPartial(),
    CAConfig: caConfig,
    TaskDefaults: z.looseObject({ LogDriver: driver }).exactPartial(),
    EncryptionConfig: z.looseObject({ AutoLockManagers: z.boolean() }).exactPartial(),
    Offline: z.boolean(),
    WaitForVolumes: z.boolean(),
    Managers: nonNegativeInt.refine(
      (count) => count === 0 || MANAGER_COUNTS.includes(count),
      'must be 3, 5 or 7, or 0 to turn replacement off: fewer than three managers cannot ' +
        'replace one, and an even number survives no more failures than one fewer',
    ),
    ManagerTimeout: nonNegativeInt,
  })
  .exactPartial()

/** `POST /swarm/init`. */
export const initBody = z.looseObject({
  ListenAddr: text.default(''),
  AdvertiseAddr: text.default(''),
  ForceNewCluster: z.boolean().default(false),
  Availability: availability,
  AutoLockManagers: z.boolean().default(false),
  DataPathAddr: text.default(''),
  DataPathPort: nonNegativeInt.default(0),
  DefaultAddrPool: stringList.default([]),
  SubnetSize: nonNegativeInt.default(0),
  Spec: clusterSpec.exactOptional(),
})

export type InitBody = z.output<typeof initBody>

/** `POST /swarm/join`. */
export const joinBody = z.looseObject({
  ListenAddr: text.default(''),
  AdvertiseAddr: text.default(''),
  DataPathAddr: text.default(''),
  RemoteAddrs: stringList.default([]),
  JoinToken: text.default(''),
  Availability: availability,
})

const role = anyCase(['manager', 'worker'], 'must be "worker" or "manager"')

/** `POST /swarm/unlock`. */
export const unlockBody = z.looseObject({ UnlockKey: z.string() })

/** `POST /skein/swarm/join-tokens`. */
export const joinTokenRequest = z.looseObject({ Role: role })

/** `POST /skein/nodes/{id}/reach`. */
export const reachRequest = z.looseObject({ Address: z.string() })

/** `POST /nodes/{id}/update`. */
export const nodeSpec = z.looseObject({
  Name: text.exactOptional(),
  Labels: labels.exactOptional(),
  Role: role,
  Availability: anyCase(['active', 'pause', 'drain'], 'must be "active", "pause" or "drain"'),
})

/** The role of the node that will join with the token. */
export interface JoinTokenRequest {
  readonly Role: 'manager' | 'worker'
}
