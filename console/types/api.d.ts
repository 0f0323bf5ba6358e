// Generated from /openapi.json by `scripts/console types`. Do not edit.

/** A number, or a bigint where a number would lose precision. */
export type Int64 = number | bigint;

export interface paths {
  "/admin/v1/acls/check": {
    get: {
      parameters: {
        path?: never;
        query: {
          principal: string;
          groups?: string;
          operation: string;
          resource_type: string;
          resource_name?: string;
          host?: string;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["AccessDecision"] } } };
    };
  };
  "/admin/v1/acls/effective": {
    get: {
      parameters: {
        path?: never;
        query: {
          principal: string;
          groups?: string;
          host?: string;
          search?: string;
          order?: string;
          offset?: number;
          limit?: number;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["EffectiveAccess"] } } };
    };
  };
  "/admin/v1/audit": {
    get: {
      parameters: {
        path?: never;
        query?: {
          node?: number;
          kind?: string;
          outcome?: string;
          principal?: string;
          resource?: string;
          search?: string;
          after?: string;
          limit?: number;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["AuditPage"] } } };
    };
  };
  "/admin/v1/audit/verify": {
    post: {
      parameters: { path?: never; query?: { node?: number } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["AuditVerification"] } } };
    };
  };
  "/admin/v1/balancer": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["BalancerStatus"] } } };
    };
  };
  "/admin/v1/balancer/apply": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["PlanToApply"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/balancer/mode": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["BalancerModeChange"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/balancer/plan": {
    get: {
      parameters: { path?: never; query?: { if_joins?: string; if_dies?: string } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["BalancerPlan"] } } };
    };
  };
  "/admin/v1/blocking-transactions": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["BlockingTransactions"] } } };
    };
  };
  "/admin/v1/blocking-transactions/abort": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["HangingTransaction"] } };
      responses: { 200: { content: { "application/json": Schemas["BlockingTransaction"] } } };
    };
  };
  "/admin/v1/brokers": {
    get: {
      parameters: { path?: never; query?: { after?: string; limit?: number } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["BrokerPage"] } } };
    };
  };
  "/admin/v1/brokers/{broker}": {
    delete: {
      parameters: { path: { broker: number }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/brokers/{broker}/can-stop": {
    get: {
      parameters: { path: { broker: number }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["CanStop"] } } };
    };
  };
  "/admin/v1/brokers/{broker}/drain": {
    post: {
      parameters: { path: { broker: number }; query?: never };
      requestBody: { content: { "application/json": Schemas["DrainToBegin"] } };
      responses: { 200: { content: { "application/json": Schemas["Drain"] } } };
    };
  };
  "/admin/v1/brokers/{broker}/maintenance": {
    post: {
      parameters: { path: { broker: number }; query?: never };
      requestBody: { content: { "application/json": Schemas["MaintenanceToBegin"] } };
      responses: { 200: { content: { "application/json": Schemas["CanStop"] } } };
    };
    delete: {
      parameters: { path: { broker: number }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/brokers/{broker}/replicas": {
    get: {
      parameters: {
        path: { broker: number };
        query?: { search?: string; order?: string; offset?: number; limit?: number; sort?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["HostedReplicaPage"] } } };
    };
  };
  "/admin/v1/brokers/{broker}/restore": {
    post: {
      parameters: { path: { broker: number }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/clients": {
    get: {
      parameters: {
        path?: never;
        query?: {
          search?: string;
          order?: string;
          offset?: number;
          limit?: number;
          sort?: string;
          user?: string;
          address?: string;
          topic?: string;
          group?: string;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ClientPage"] } } };
    };
  };
  "/admin/v1/clients/close": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["CloseConnections"] } };
      responses: { 200: { content: { "application/json": Schemas["ClosedConnections"] } } };
    };
  };
  "/admin/v1/cluster": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ClusterStatus"] } } };
    };
  };
  "/admin/v1/events": {
    get: {
      parameters: {
        path?: never;
        query?: {
          after?: Int64;
          before?: Int64;
          limit?: number;
          broker?: number;
          topic?: string;
          kind?: string;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["EventPage"] } } };
    };
  };
  "/admin/v1/groups": {
    get: {
      parameters: {
        path?: never;
        query?: {
          search?: string;
          order?: string;
          offset?: number;
          limit?: number;
          sort?: string;
          topic?: string;
          type?: string;
          state?: string;
          measure?: boolean;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["GroupList"] } } };
    };
  };
  "/admin/v1/groups/{group}": {
    get: {
      parameters: { path: { group: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["GroupDetails"] } } };
    };
    delete: {
      parameters: { path: { group: string }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/groups/{group}/control": {
    get: {
      parameters: { path: { group: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["GroupControl"] } } };
    };
  };
  "/admin/v1/groups/{group}/pause": {
    post: {
      parameters: { path: { group: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["GroupPauseRequest"] } };
      responses: { 202: { content: { "application/json": Schemas["GroupControl"] } } };
    };
  };
  "/admin/v1/groups/{group}/reset": {
    post: {
      parameters: { path: { group: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["ResetRequest"] } };
      responses: {
        202: { content: { "application/json": Schemas["GroupControl"] } };
        204: { content?: never };
      };
    };
  };
  "/admin/v1/groups/{group}/reset/preview": {
    post: {
      parameters: { path: { group: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["ResetPreviewRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["ResetPreview"] } } };
    };
  };
  "/admin/v1/groups/{group}/resume": {
    post: {
      parameters: { path: { group: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["GroupPauseRequest"] } };
      responses: { 202: { content: { "application/json": Schemas["GroupControl"] } } };
    };
  };
  "/admin/v1/groups/{group}/skip": {
    post: {
      parameters: { path: { group: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["GroupSkipRequest"] } };
      responses: {
        200: { content: { "application/json": Schemas["GroupSkip"] } };
        202: { content: { "application/json": Schemas["GroupSkip"] } };
      };
    };
  };
  "/admin/v1/health": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ClusterHealth"] } } };
    };
  };
  "/admin/v1/history": {
    get: {
      parameters: { path?: never; query?: { since?: Int64 } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ClusterHistory"] } } };
    };
  };
  "/admin/v1/history/groups": {
    get: {
      parameters: { path?: never; query?: { name?: Array<string>; since?: Int64 } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["GroupHistory"] } } };
    };
  };
  "/admin/v1/history/partitions": {
    get: {
      parameters: { path?: never; query: { group: string; topic?: string; since?: Int64 } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["PartitionHistory"] } } };
    };
  };
  "/admin/v1/history/topics": {
    get: {
      parameters: { path?: never; query?: { name?: Array<string>; since?: Int64 } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["TopicHistory"] } } };
    };
  };
  "/admin/v1/leaders/elect": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["LeadersToElect"] } };
      responses: { 200: { content: { "application/json": Schemas["ElectionOutcome"] } } };
    };
  };
  "/admin/v1/live": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["LiveCluster"] } } };
    };
  };
  "/admin/v1/log/level": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["LogLevel"] } } };
    };
    put: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["LogLevel"] } };
      responses: { 200: { content: { "application/json": Schemas["LogLevel"] } } };
    };
  };
  "/admin/v1/login": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["WhoAmI"] } } };
    };
  };
  "/admin/v1/login/oidc": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["OidcProvider"] } } };
    };
  };
  "/admin/v1/login/oidc/finish": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["OidcFinish"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/login/oidc/start": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["OidcStart"] } };
      responses: { 200: { content: { "application/json": Schemas["OidcRedirect"] } } };
    };
  };
  "/admin/v1/logout": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/memberships": {
    get: {
      parameters: { path?: never; query?: { after?: string; limit?: number } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["MemberPage"] } } };
    };
  };
  "/admin/v1/mirrors": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["MirrorList"] } } };
    };
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["CreateMirror"] } };
      responses: { 200: { content: { "application/json": Schemas["MirrorPlan"] } } };
    };
  };
  "/admin/v1/mirrors/{mirror}": {
    get: {
      parameters: { path: { mirror: string }; query?: { partitions?: boolean } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["MirrorStatus"] } } };
    };
    put: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["MirrorSettings"] } };
      responses: { 204: { content?: never } };
    };
    delete: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/mirrors/{mirror}/access": {
    get: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["MirroredAccess"] } } };
    };
  };
  "/admin/v1/mirrors/{mirror}/attach": {
    post: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["AttachMirror"] } };
      responses: { 200: { content: { "application/json": Schemas["MirrorAttachPlan"] } } };
    };
  };
  "/admin/v1/mirrors/{mirror}/failover": {
    post: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["MirrorActionRequest"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/mirrors/{mirror}/failover/preview": {
    post: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["MirrorActionRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["ChangePreview"] } } };
    };
  };
  "/admin/v1/mirrors/{mirror}/pause": {
    post: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["MirrorActionRequest"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/mirrors/{mirror}/promote": {
    post: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["MirrorActionRequest"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/mirrors/{mirror}/promote/preview": {
    post: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["MirrorActionRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["MirrorPromotionPreview"] } } };
    };
  };
  "/admin/v1/mirrors/{mirror}/resume": {
    post: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["MirrorActionRequest"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/mirrors/{mirror}/resync": {
    post: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["MirrorActionRequest"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/mirrors/{mirror}/reverse": {
    post: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["MirrorActionRequest"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/mirrors/{mirror}/verification": {
    get: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["MirrorVerification"] } } };
    };
    post: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["MirrorActionRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["MirrorVerification"] } } };
    };
  };
  "/admin/v1/previews": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["PreviewRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["ChangePreviews"] } } };
    };
  };
  "/admin/v1/quorum": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["QuorumInfo"] } } };
    };
  };
  "/admin/v1/quorum/add": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["VoterToAdd"] } };
      responses: { 200: { content: { "application/json": Schemas["Health"] } } };
    };
  };
  "/admin/v1/quorum/recovery": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["RecoveryStatus"] } } };
    };
  };
  "/admin/v1/quorum/recovery/adopt": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["LogsToAdopt"] } };
      responses: { 200: { content: { "application/json": Schemas["LogsToAdopt"] } } };
    };
  };
  "/admin/v1/quorum/recovery/finish": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["FinishRecovery"] } };
      responses: { 200: { content: { "application/json": Schemas["RecoveryStatus"] } } };
    };
  };
  "/admin/v1/quorum/remove": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["VoterToRemove"] } };
      responses: { 200: { content: { "application/json": Schemas["Health"] } } };
    };
  };
  "/admin/v1/quorum/transfer": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ControllerSummary"] } } };
    };
  };
  "/admin/v1/quotas": {
    get: {
      parameters: { path?: never; query?: { after?: string; limit?: number } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["QuotaPage"] } } };
    };
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["QuotaChanges"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/reassignments": {
    get: {
      parameters: { path?: never; query?: { after?: string; limit?: number } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["MovePage"] } } };
    };
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["MovesToBegin"] } };
      responses: { 200: { content: { "application/json": Schemas["Moves"] } } };
    };
    delete: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["Moves"] } } };
    };
  };
  "/admin/v1/reassignments/replication-factor": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["ReplicationFactorChange"] } };
      responses: { 200: { content: { "application/json": Schemas["Moves"] } } };
    };
  };
  "/admin/v1/reassignments/throttle": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["Rate"] } };
      responses: { 204: { content?: never } };
    };
    delete: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/reassignments/{topic}/{partition}": {
    delete: {
      parameters: { path: { topic: string; partition: number }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["Moves"] } } };
    };
  };
  "/admin/v1/schemas": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["RegistryStatus"] } } };
    };
  };
  "/admin/v1/schemas/adopt": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/schemas/import": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["ImportSchemas"] } };
      responses: { 200: { content: { "application/json": Schemas["ImportedSchemas"] } } };
    };
  };
  "/admin/v1/schemas/import/preview": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["PreviewImport"] } };
      responses: { 200: { content: { "application/json": Schemas["ImportPreview"] } } };
    };
  };
  "/admin/v1/schemas/release": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/schemas/settings": {
    get: {
      parameters: { path?: never; query?: { after?: string } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Array<Schemas["ScopeSettings"]> } } };
    };
  };
  "/admin/v1/schemas/skip-ids": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/schemas/subjects": {
    get: {
      parameters: {
        path?: never;
        query?: {
          search?: string;
          order?: string;
          offset?: number;
          limit?: number;
          sort?: string;
          type?: string;
          deleted?: boolean;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SubjectList"] } } };
    };
  };
  "/admin/v1/schemas/subjects/{subject}/diff": {
    get: {
      parameters: { path: { subject: string }; query?: { from?: number; to?: number } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaDiff"] } } };
    };
  };
  "/admin/v1/schemas/unusable": {
    get: {
      parameters: { path?: never; query?: { after_subject?: string; after_version?: number } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["UnusableVersions"] } } };
    };
  };
  "/admin/v1/scrub": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": unknown } } };
    };
    post: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["Health"] } } };
    };
  };
  "/admin/v1/security": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SecurityStatus"] } } };
    };
  };
  "/admin/v1/storage": {
    get: {
      parameters: {
        path?: never;
        query?: { topic?: string; broker?: number; after?: string; limit?: number };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["StorageView"] } } };
    };
  };
  "/admin/v1/support-bundle": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/gzip": string } } };
    };
  };
  "/admin/v1/tiering": {
    get: {
      parameters: { path?: never; query?: { topic?: string } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["TieringStatus"] } } };
    };
  };
  "/admin/v1/tiering/points": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["RestorePointList"] } } };
    };
    post: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["RestorePointInfo"] } } };
    };
  };
  "/admin/v1/tiering/release": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/tiering/take-over": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/tiering/topic-restores": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["RestoreTopic"] } };
      responses: { 200: { content: { "application/json": Schemas["RestoredTopic"] } } };
    };
  };
  "/admin/v1/topics": {
    get: {
      parameters: {
        path?: never;
        query?: {
          search?: string;
          order?: string;
          offset?: number;
          limit?: number;
          sort?: string;
          internal?: boolean;
          unhealthy?: boolean;
          records?: boolean;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["TopicSummaryPage"] } } };
    };
  };
  "/admin/v1/topics/{topic_name}": {
    get: {
      parameters: {
        path: { topic_name: string };
        query?: { search?: string; order?: string; offset?: number; limit?: number; sort?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["TopicDetails"] } } };
    };
  };
  "/admin/v1/transactions": {
    get: {
      parameters: { path?: never; query?: { open?: boolean; after?: string; limit?: number } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["TransactionPage"] } } };
    };
  };
  "/admin/v1/transactions/{transactional_id}": {
    get: {
      parameters: { path: { transactional_id: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["Transaction"] } } };
    };
  };
  "/admin/v1/transactions/{transactional_id}/abort": {
    post: {
      parameters: { path: { transactional_id: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["Transaction"] } } };
    };
  };
  "/admin/v1/upgrade": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["UpgradeStatus"] } } };
    };
  };
  "/admin/v1/upgrade/finalize": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["UpgradeStatus"] } } };
    };
  };
  "/admin/v1/user-groups": {
    get: {
      parameters: {
        path?: never;
        query?: { search?: string; order?: string; offset?: number; limit?: number; sort?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["UserGroupPage"] } } };
    };
  };
  "/admin/v1/user-imports": {
    post: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["ImportUsers"] } };
      responses: { 200: { content: { "application/json": Schemas["ImportedUsers"] } } };
    };
  };
  "/admin/v1/users": {
    get: {
      parameters: { path?: never; query?: { after?: string; limit?: number } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["UserPage"] } } };
    };
  };
  "/admin/v1/users/{user}": {
    put: {
      parameters: { path: { user: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["NewPassword"] } };
      responses: { 204: { content?: never }; 409: { content?: never } };
    };
    delete: {
      parameters: { path: { user: string }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/users/{user}/groups": {
    post: {
      parameters: { path: { user: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["UserGroupChanges"] } };
      responses: { 200: { content: { "application/json": Schemas["UserMemberships"] } } };
    };
  };
  "/admin/v1/users/{user}/sessions": {
    delete: {
      parameters: { path: { user: string }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/admin/v1/whoami": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["WhoAmI"] } } };
    };
  };
  "/admin/v1/why/balancer": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["Why"] } } };
    };
  };
  "/admin/v1/why/brokers/{broker}": {
    get: {
      parameters: { path: { broker: number }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["Why"] } } };
    };
  };
  "/admin/v1/why/groups/{group}": {
    get: {
      parameters: { path: { group: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["Why"] } } };
    };
  };
  "/admin/v1/why/mirrors/{mirror}": {
    get: {
      parameters: { path: { mirror: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["Why"] } } };
    };
  };
  "/admin/v1/why/partitions/{topic}/{partition}": {
    get: {
      parameters: { path: { topic: string; partition: number }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["Why"] } } };
    };
  };
  "/admin/v1/why/tiering": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["Why"] } } };
    };
  };
  "/compatibility/subjects/{subject}/versions": {
    post: {
      parameters: {
        path: { subject: string };
        query?: { normalize?: boolean; verbose?: boolean; validateDefaults?: boolean };
      };
      requestBody: { content: { "application/json": Schemas["SchemaBody"] } };
      responses: { 200: { content: { "application/json": Schemas["SchemaCompatibility"] } } };
    };
  };
  "/compatibility/subjects/{subject}/versions/{version}": {
    post: {
      parameters: {
        path: { subject: string; version: string };
        query?: { normalize?: boolean; verbose?: boolean; validateDefaults?: boolean };
      };
      requestBody: { content: { "application/json": Schemas["SchemaBody"] } };
      responses: { 200: { content: { "application/json": Schemas["SchemaCompatibility"] } } };
    };
  };
  "/config": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaConfig"] } } };
    };
    put: {
      parameters: { path?: never; query?: never };
      requestBody: { content: { "application/json": Schemas["SchemaConfig"] } };
      responses: { 200: { content: { "application/json": Schemas["SchemaConfig"] } } };
    };
    delete: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaConfig"] } } };
    };
  };
  "/config/{subject}": {
    get: {
      parameters: { path: { subject: string }; query?: { defaultToGlobal?: boolean } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaConfig"] } } };
    };
    put: {
      parameters: { path: { subject: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["SchemaConfig"] } };
      responses: { 200: { content: { "application/json": Schemas["SchemaConfig"] } } };
    };
    delete: {
      parameters: { path: { subject: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaConfig"] } } };
    };
  };
  "/contexts": {
    get: {
      parameters: { path?: never; query?: { contextPrefix?: string; offset?: Int64; limit?: Int64 } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Array<string> } } };
    };
  };
  "/contexts/{context}": {
    delete: {
      parameters: { path: { context: string }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/health/in-sync": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: {
        200: { content: { "application/json": Schemas["Health"] } };
        503: { content: { "application/json": Schemas["Health"] } };
      };
    };
  };
  "/health/live": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["Health"] } } };
    };
  };
  "/health/ready": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: {
        200: { content: { "application/json": Schemas["Health"] } };
        503: { content: { "application/json": Schemas["Health"] } };
      };
    };
  };
  "/metrics": {
    get: {
      parameters: { path?: never; query?: { partitions?: boolean } };
      requestBody?: never;
      responses: { 200: { content: { "text/plain": string } } };
    };
  };
  "/mode": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaMode"] } } };
    };
    put: {
      parameters: { path?: never; query?: { force?: boolean } };
      requestBody: { content: { "application/json": Schemas["SchemaMode"] } };
      responses: { 200: { content: { "application/json": Schemas["SchemaMode"] } } };
    };
    delete: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaMode"] } } };
    };
  };
  "/mode/{subject}": {
    get: {
      parameters: { path: { subject: string }; query?: { defaultToGlobal?: boolean } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaMode"] } } };
    };
    put: {
      parameters: { path: { subject: string }; query?: { force?: boolean } };
      requestBody: { content: { "application/json": Schemas["SchemaMode"] } };
      responses: { 200: { content: { "application/json": Schemas["SchemaMode"] } } };
    };
    delete: {
      parameters: { path: { subject: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaMode"] } } };
    };
  };
  "/openapi.json": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": unknown } } };
    };
  };
  "/schemas": {
    get: {
      parameters: {
        path?: never;
        query?: {
          subjectPrefix?: string;
          latestOnly?: boolean;
          deleted?: boolean;
          deletedOnly?: boolean;
          offset?: Int64;
          limit?: Int64;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Array<Schemas["SchemaBody"]> } } };
    };
  };
  "/schemas/guids/{guid}": {
    get: {
      parameters: { path: { guid: string }; query?: { format?: string; referenceFormat?: string } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaBody"] } } };
    };
  };
  "/schemas/guids/{guid}/ids": {
    get: {
      parameters: { path: { guid: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Array<Schemas["ContextId"]> } } };
    };
  };
  "/schemas/ids/{id}": {
    get: {
      parameters: {
        path: { id: string };
        query?: {
          subject?: string;
          format?: string;
          referenceFormat?: string;
          fetchMaxId?: boolean;
          includeSubjects?: boolean;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaBody"] } } };
    };
  };
  "/schemas/ids/{id}/schema": {
    get: {
      parameters: {
        path: { id: string };
        query?: { subject?: string; format?: string; referenceFormat?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "text/plain": string } } };
    };
  };
  "/schemas/ids/{id}/subjects": {
    get: {
      parameters: {
        path: { id: string };
        query?: {
          subject?: string;
          deleted?: boolean;
          deletedOnly?: boolean;
          offset?: Int64;
          limit?: Int64;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Array<string> } } };
    };
  };
  "/schemas/ids/{id}/versions": {
    get: {
      parameters: {
        path: { id: string };
        query?: {
          subject?: string;
          deleted?: boolean;
          deletedOnly?: boolean;
          offset?: Int64;
          limit?: Int64;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Array<Schemas["SubjectVersion"]> } } };
    };
  };
  "/schemas/types": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Array<string> } } };
    };
  };
  "/subjects": {
    get: {
      parameters: {
        path?: never;
        query?: {
          subjectPrefix?: string;
          deleted?: boolean;
          deletedOnly?: boolean;
          offset?: Int64;
          limit?: Int64;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Array<string> } } };
    };
  };
  "/subjects/{subject}": {
    post: {
      parameters: {
        path: { subject: string };
        query?: {
          normalize?: boolean;
          deleted?: boolean;
          deletedOnly?: boolean;
          format?: string;
          referenceFormat?: string;
        };
      };
      requestBody: { content: { "application/json": Schemas["SchemaBody"] } };
      responses: { 200: { content: { "application/json": Schemas["SchemaBody"] } } };
    };
    delete: {
      parameters: { path: { subject: string }; query?: { permanent?: boolean } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Array<number> } } };
    };
  };
  "/subjects/{subject}/metadata": {
    get: {
      parameters: {
        path: { subject: string };
        query?: { deleted?: boolean; deletedOnly?: boolean; format?: string; referenceFormat?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaBody"] } } };
    };
  };
  "/subjects/{subject}/versions": {
    get: {
      parameters: {
        path: { subject: string };
        query?: { deleted?: boolean; deletedOnly?: boolean; offset?: Int64; limit?: Int64 };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Array<number> } } };
    };
    post: {
      parameters: {
        path: { subject: string };
        query?: {
          normalize?: boolean;
          format?: string;
          referenceFormat?: string;
          expectedSubject?: string;
          validateDefaults?: boolean;
        };
      };
      requestBody: { content: { "application/json": Schemas["SchemaBody"] } };
      responses: { 200: { content: { "application/json": Schemas["SchemaBody"] } } };
    };
  };
  "/subjects/{subject}/versions/{version}": {
    get: {
      parameters: {
        path: { subject: string; version: string };
        query?: { deleted?: boolean; deletedOnly?: boolean; format?: string; referenceFormat?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["SchemaBody"] } } };
    };
    delete: {
      parameters: { path: { subject: string; version: string }; query?: { permanent?: boolean } };
      requestBody?: never;
      responses: { 200: { content: { "text/plain": number } } };
    };
  };
  "/subjects/{subject}/versions/{version}/referencedby": {
    get: {
      parameters: { path: { subject: string; version: string }; query?: { offset?: Int64; limit?: Int64 } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Array<number> } } };
    };
  };
  "/subjects/{subject}/versions/{version}/schema": {
    get: {
      parameters: {
        path: { subject: string; version: string };
        query?: { deleted?: boolean; deletedOnly?: boolean; format?: string; referenceFormat?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "text/plain": string } } };
    };
  };
  "/topics": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Array<string> } } };
    };
  };
  "/topics/{topic_name}": {
    post: {
      parameters: { path: { topic_name: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["V2ProduceRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["V2ProduceResponse"] } } };
    };
  };
  "/topics/{topic_name}/partitions/{partition_id}": {
    post: {
      parameters: { path: { topic_name: string; partition_id: number }; query?: never };
      requestBody: { content: { "application/json": Schemas["V2ProduceRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["V2ProduceResponse"] } } };
    };
  };
  "/v1/metadata/id": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": unknown } } };
    };
  };
  "/v1/metadata/version": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": unknown } } };
    };
  };
  "/v3/clusters": {
    get: {
      parameters: { path?: never; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ClusterData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}": {
    get: {
      parameters: { path: { cluster_id: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ClusterData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/acls": {
    get: {
      parameters: {
        path: { cluster_id: string };
        query?: {
          resource_type?: string;
          resource_name?: string;
          pattern_type?: string;
          principal?: string;
          host?: string;
          operation?: string;
          permission?: string;
          page_size?: number;
          page_token?: string;
        };
      };
      requestBody?: never;
      responses: {
        200: { content: { "application/json": Schemas["List_AclData"] } };
        400: { content?: never };
      };
    };
    post: {
      parameters: { path: { cluster_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["AclBinding"] } };
      responses: { 201: { content?: never }; 400: { content?: never } };
    };
    delete: {
      parameters: {
        path: { cluster_id: string };
        query?: {
          resource_type?: string;
          resource_name?: string;
          pattern_type?: string;
          principal?: string;
          host?: string;
          operation?: string;
          permission?: string;
        };
      };
      requestBody?: never;
      responses: {
        200: { content: { "application/json": Schemas["DeletedAcls"] } };
        400: { content?: never };
      };
    };
  };
  "/v3/clusters/{cluster_id}/acls:batch": {
    post: {
      parameters: { path: { cluster_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["CreateAclRequestDataList"] } };
      responses: { 204: { content?: never }; 400: { content?: never } };
    };
  };
  "/v3/clusters/{cluster_id}/broker-configs": {
    get: {
      parameters: { path: { cluster_id: string }; query?: { page_size?: number; page_token?: string } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ConfigData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/broker-configs/{name}": {
    get: {
      parameters: { path: { cluster_id: string; name: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ConfigData"] } } };
    };
    put: {
      parameters: { path: { cluster_id: string; name: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["UpdateConfigRequestData"] } };
      responses: { 204: { content?: never } };
    };
    delete: {
      parameters: { path: { cluster_id: string; name: string }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/v3/clusters/{cluster_id}/broker-configs:alter": {
    post: {
      parameters: { path: { cluster_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["AlterConfigBatchRequestData"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/v3/clusters/{cluster_id}/brokers": {
    get: {
      parameters: { path: { cluster_id: string }; query?: { page_size?: number; page_token?: string } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_BrokerData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/brokers/-/configs": {
    get: {
      parameters: { path: { cluster_id: string }; query?: { page_size?: number; page_token?: string } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ConfigData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/brokers/{broker_id}": {
    get: {
      parameters: { path: { cluster_id: string; broker_id: number }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["BrokerData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/brokers/{broker_id}/configs": {
    get: {
      parameters: {
        path: { cluster_id: string; broker_id: number };
        query?: { page_size?: number; page_token?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ConfigData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/brokers/{broker_id}/configs/{name}": {
    get: {
      parameters: { path: { cluster_id: string; broker_id: number; name: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ConfigData"] } } };
    };
    put: {
      parameters: { path: { cluster_id: string; broker_id: number; name: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["UpdateConfigRequestData"] } };
      responses: { 204: { content?: never } };
    };
    delete: {
      parameters: { path: { cluster_id: string; broker_id: number; name: string }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/v3/clusters/{cluster_id}/brokers/{broker_id}/configs:alter": {
    post: {
      parameters: { path: { cluster_id: string; broker_id: number }; query?: never };
      requestBody: { content: { "application/json": Schemas["AlterConfigBatchRequestData"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/v3/clusters/{cluster_id}/brokers/{broker_id}/partition-replicas": {
    get: {
      parameters: {
        path: { cluster_id: string; broker_id: number };
        query?: { page_size?: number; page_token?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ReplicaData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/consumer-groups": {
    get: {
      parameters: { path: { cluster_id: string }; query?: { page_size?: number; page_token?: string } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ConsumerGroupData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}": {
    get: {
      parameters: { path: { cluster_id: string; consumer_group_id: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ConsumerGroupData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/consumers": {
    get: {
      parameters: {
        path: { cluster_id: string; consumer_group_id: string };
        query?: { page_size?: number; page_token?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ConsumerData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/consumers/{consumer_id}": {
    get: {
      parameters: {
        path: { cluster_id: string; consumer_group_id: string; consumer_id: string };
        query?: never;
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ConsumerData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/consumers/{consumer_id}/assignments": {
    get: {
      parameters: {
        path: { cluster_id: string; consumer_group_id: string; consumer_id: string };
        query?: { page_size?: number; page_token?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ConsumerAssignmentData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/consumers/{consumer_id}/assignments/{topic_name}/partitions/{partition_id}": {
    get: {
      parameters: {
        path: {
          cluster_id: string;
          consumer_group_id: string;
          consumer_id: string;
          topic_name: string;
          partition_id: number;
        };
        query?: never;
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ConsumerAssignmentData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/lag-summary": {
    get: {
      parameters: { path: { cluster_id: string; consumer_group_id: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ConsumerGroupLagSummaryData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/lags": {
    get: {
      parameters: {
        path: { cluster_id: string; consumer_group_id: string };
        query?: { page_size?: number; page_token?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ConsumerLagData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/lags/{topic_name}/partitions/{partition_id}": {
    get: {
      parameters: {
        path: {
          cluster_id: string;
          consumer_group_id: string;
          topic_name: string;
          partition_id: number;
        };
        query?: never;
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ConsumerLagData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/groups/{group_id}/configs": {
    get: {
      parameters: {
        path: { cluster_id: string; group_id: string };
        query?: { page_size?: number; page_token?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ConfigData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/groups/{group_id}/configs/{name}": {
    get: {
      parameters: { path: { cluster_id: string; group_id: string; name: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ConfigData"] } } };
    };
    put: {
      parameters: { path: { cluster_id: string; group_id: string; name: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["UpdateConfigRequestData"] } };
      responses: { 204: { content?: never } };
    };
    delete: {
      parameters: { path: { cluster_id: string; group_id: string; name: string }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/v3/clusters/{cluster_id}/groups/{group_id}/configs:alter": {
    post: {
      parameters: { path: { cluster_id: string; group_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["AlterConfigBatchRequestData"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/v3/clusters/{cluster_id}/records:search": {
    post: {
      parameters: { path: { cluster_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["RecordSearch"] } };
      responses: { 200: { content: { "application/json": Schemas["RecordSearchPage"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/share-groups": {
    get: {
      parameters: { path: { cluster_id: string }; query?: { page_size?: number; page_token?: string } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ShareGroupData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/share-groups/-/dead-letter-rules": {
    get: {
      parameters: { path: { cluster_id: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["DeadLetterRules"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/share-groups/{share_group_id}": {
    get: {
      parameters: { path: { cluster_id: string; share_group_id: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ShareGroupData"] } } };
    };
    put: {
      parameters: { path: { cluster_id: string; share_group_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["QueueRequest"] } };
      responses: {
        200: { content: { "application/json": Schemas["QueueResponse"] } };
        201: { content: { "application/json": Schemas["QueueResponse"] } };
      };
    };
    delete: {
      parameters: { path: { cluster_id: string; share_group_id: string }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
    patch: {
      parameters: { path: { cluster_id: string; share_group_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["QueueRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["QueueResponse"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/acknowledge": {
    post: {
      parameters: { path: { cluster_id: string; share_group_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["AcknowledgeRequest"] } };
      responses: {
        200: { content: { "application/json": Schemas["AcknowledgeResponse"] } };
        207: { content: { "application/json": Schemas["AcknowledgeResponse"] } };
      };
    };
  };
  "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/dead-letters": {
    get: {
      parameters: {
        path: { cluster_id: string; share_group_id: string };
        query?: { page_size?: number; page_token?: string; decode?: boolean };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_DeadLetterData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/delete": {
    post: {
      parameters: { path: { cluster_id: string; share_group_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["DeleteQueueRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["DeleteQueueResponse"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/partitions": {
    get: {
      parameters: {
        path: { cluster_id: string; share_group_id: string };
        query?: { page_size?: number; page_token?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_SharePartitionData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/purge": {
    post: {
      parameters: { path: { cluster_id: string; share_group_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["PurgeRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["PurgeResponse"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/receive": {
    post: {
      parameters: { path: { cluster_id: string; share_group_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["ReceiveRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["ReceiveResponse"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/redrive": {
    post: {
      parameters: { path: { cluster_id: string; share_group_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["RedriveRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["RedriveResponse"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/topics/{topic_name}/partitions/{partition_id}/records": {
    get: {
      parameters: {
        path: { cluster_id: string; share_group_id: string; topic_name: string; partition_id: number };
        query?: {
          page_size?: number;
          page_token?: string;
          state?: Schemas["UnfinishedState"];
          decode?: boolean;
        };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_UnfinishedRecord"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics": {
    get: {
      parameters: { path: { cluster_id: string }; query?: { page_size?: number; page_token?: string } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_TopicData"] } } };
    };
    post: {
      parameters: { path: { cluster_id: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["CreateTopicRequestData"] } };
      responses: {
        200: { content: { "application/json": Schemas["TopicData"] } };
        201: { content: { "application/json": Schemas["TopicData"] } };
      };
    };
  };
  "/v3/clusters/{cluster_id}/topics/-/configs": {
    get: {
      parameters: { path: { cluster_id: string }; query?: { page_size?: number; page_token?: string } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ConfigData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/-/partitions/-/reassignment": {
    get: {
      parameters: { path: { cluster_id: string }; query?: { page_size?: number; page_token?: string } };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ReassignmentData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}": {
    get: {
      parameters: {
        path: { cluster_id: string; topic_name: string };
        query?: { include_authorized_operations?: boolean };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["TopicData"] } } };
    };
    delete: {
      parameters: { path: { cluster_id: string; topic_name: string }; query?: { topic_id?: string } };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
    patch: {
      parameters: { path: { cluster_id: string; topic_name: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["UpdatePartitionCountRequestData"] } };
      responses: { 200: { content: { "application/json": Schemas["TopicData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/configs": {
    get: {
      parameters: {
        path: { cluster_id: string; topic_name: string };
        query?: { page_size?: number; page_token?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ConfigData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/configs/{name}": {
    get: {
      parameters: { path: { cluster_id: string; topic_name: string; name: string }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ConfigData"] } } };
    };
    put: {
      parameters: { path: { cluster_id: string; topic_name: string; name: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["UpdateConfigRequestData"] } };
      responses: { 204: { content?: never } };
    };
    delete: {
      parameters: { path: { cluster_id: string; topic_name: string; name: string }; query?: never };
      requestBody?: never;
      responses: { 204: { content?: never } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/configs:alter": {
    post: {
      parameters: { path: { cluster_id: string; topic_name: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["AlterConfigBatchRequestData"] } };
      responses: { 204: { content?: never } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions": {
    get: {
      parameters: {
        path: { cluster_id: string; topic_name: string };
        query?: { page_size?: number; page_token?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_PartitionData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/-/reassignment": {
    get: {
      parameters: {
        path: { cluster_id: string; topic_name: string };
        query?: { page_size?: number; page_token?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ReassignmentData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}": {
    get: {
      parameters: { path: { cluster_id: string; topic_name: string; partition_id: number }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["PartitionData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}/offset": {
    get: {
      parameters: { path: { cluster_id: string; topic_name: string; partition_id: number }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["PartitionWithOffsetsData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}/reassignment": {
    get: {
      parameters: { path: { cluster_id: string; topic_name: string; partition_id: number }; query?: never };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ReassignmentData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}/records": {
    get: {
      parameters: {
        path: { cluster_id: string; topic_name: string; partition_id: number };
        query?: { offset?: Int64; limit?: number; decode?: boolean };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_RecordData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}/records:download": {
    get: {
      parameters: {
        path: { cluster_id: string; topic_name: string; partition_id: number };
        query: { offset: Int64; key?: boolean };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/octet-stream": string } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}/replicas": {
    get: {
      parameters: {
        path: { cluster_id: string; topic_name: string; partition_id: number };
        query?: { page_size?: number; page_token?: string };
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["List_ReplicaData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/partitions/{partition_id}/replicas/{broker_id}": {
    get: {
      parameters: {
        path: { cluster_id: string; topic_name: string; partition_id: number; broker_id: number };
        query?: never;
      };
      requestBody?: never;
      responses: { 200: { content: { "application/json": Schemas["ReplicaData"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/records": {
    post: {
      parameters: { path: { cluster_id: string; topic_name: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["ProduceRequest"] } };
      responses: { 200: { content: { "application/json": Schemas["ProduceResponse"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/records:batch": {
    post: {
      parameters: { path: { cluster_id: string; topic_name: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["ProduceBatchRequest"] } };
      responses: { 207: { content: { "application/json": Schemas["ProduceBatchResponse"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/records:delete": {
    post: {
      parameters: { path: { cluster_id: string; topic_name: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["RecordDeletion"] } };
      responses: { 200: { content: { "application/json": Schemas["RecordDeletionResult"] } } };
    };
  };
  "/v3/clusters/{cluster_id}/topics/{topic_name}/records:search": {
    post: {
      parameters: { path: { cluster_id: string; topic_name: string }; query?: never };
      requestBody: { content: { "application/json": Schemas["RecordSearch"] } };
      responses: { 200: { content: { "application/json": Schemas["RecordSearchPage"] } } };
    };
  };
}

export interface components { schemas: Schemas }

interface Schemas {
  AccessDecision: {
    acl?: Schemas["AclBinding"] | null;
    allowed: boolean;
    enforced: boolean;
    group?: string | null;
    host: string;
    reason: string;
  };
  AcknowledgeAction: "accept" | "release" | "reject" | "renew";
  AcknowledgeRequest: { acknowledgements: Array<Schemas["Acknowledgement"]> };
  AcknowledgeResponse: { results: Array<Schemas["AcknowledgeResult"]> };
  AcknowledgeResult: { error?: Schemas["Problem"] | null; receipt: string };
  Acknowledgement: {
    action?: Schemas["AcknowledgeAction"] | null;
    delay_ms?: number | null;
    lock_ms?: number | null;
    reason?: string | null;
    receipt: string;
  };
  AclBinding: {
    host: string;
    operation: string;
    pattern_type: string;
    permission: string;
    principal: string;
    resource_name: string;
    resource_type: string;
  };
  AclData: (Schemas["AclBinding"]) & ({ cluster_id: string; kind: string; metadata: Schemas["Metadata"] });
  AlterConfigBatchRequestData: { data: Array<Schemas["ConfigChange"]>; validate_only?: boolean | null };
  AttachMirror: { discard?: boolean; dry_run?: boolean; topics?: Array<string> };
  AttachedMirrorTopic: { name: string; removed_records: Int64; state: string };
  AuditPage: {
    entries: Array<Schemas["ListedAuditEntry"]>;
    next?: string | null;
    unavailable: Array<Schemas["UnavailableAuditLog"]>;
  };
  AuditVerification: {
    intact: boolean;
    logs: Array<Schemas["VerifiedAuditLog"]>;
    unavailable: Array<Schemas["UnavailableAuditLog"]>;
  };
  BalancerModeChange: { mode: string };
  BalancerMove: {
    bytes: Int64;
    copied_bytes: Int64;
    from: Array<number>;
    goal: string;
    partition: number;
    to: Array<number>;
    topic: string;
  };
  BalancerPlan: {
    brokers: Array<Schemas["BrokerLoadChange"]>;
    bytes: Int64;
    duration_ms: Int64;
    move_count: number;
    moves: Array<Schemas["PlannedMove"]>;
    obstacles: Array<string>;
  };
  BalancerStatus: {
    advised: number;
    bytes_per_second: Int64;
    completed: Int64;
    controller: number;
    copied_bytes: Int64;
    mode: string;
    moves: Array<Schemas["BalancerMove"]>;
    obstacles: Array<string>;
    pending: number;
    reason: string;
    running: number;
    state: string;
  };
  BlockingTransaction: {
    coordinator_epoch: number;
    first_offset: Int64;
    owner?: Schemas["Transaction"] | null;
    ownership: Schemas["Ownership"];
    partition: number;
    producer_epoch: number;
    producer_id: Int64;
    topic: string;
    unstable_records: Int64;
  };
  BlockingTransactions: { transactions: Array<Schemas["BlockingTransaction"]>; unchecked_partitions: number };
  BrokerData: {
    broker_id: number;
    cluster_id: string;
    configs: Schemas["Link"];
    host?: string | null;
    kind: string;
    metadata: Schemas["Metadata"];
    partition_replicas: Schemas["Link"];
    port?: number | null;
    rack?: string | null;
  };
  BrokerLoad: {
    leader_bytes_per_second: Int64;
    leaders: Int64;
    replicas: Int64;
    stored_bytes: Int64;
    written_bytes_per_second: Int64;
  };
  BrokerLoadChange: {
    after: Schemas["BrokerLoad"];
    before: Schemas["BrokerLoad"];
    broker_id: number;
    capacity_bytes?: Int64 | null;
  };
  BrokerPage: { brokers: Array<Schemas["BrokerState"]>; next?: string | null };
  BrokerPart: { epoch?: Int64 | null; id: number; incarnation?: string | null };
  BrokerSeries: (Schemas["LoadSeries"]) & ({ node_id: number });
  BrokerState: (Schemas["BrokerSummary"]) & ({ maintenance_until?: string | null; troubles: Array<string>; unreachable: boolean });
  BrokerSummary: {
    cordoned: boolean;
    epoch: Int64;
    fenced: boolean;
    leads: number;
    listeners: Array<string>;
    node_id: number;
    peer_address: string;
    rack?: string | null;
    replicas: number;
    shutting_down: boolean;
  };
  BucketAccess: { cause?: string | null; state?: Schemas["BucketState"] };
  BucketRequests: { bytes_read?: Int64; bytes_written?: Int64; failed?: Int64; total?: Int64 };
  BucketState: "starting" | "writable" | "read_only" | "foreign" | "denied" | "unavailable" | "unknown";
  CanStop: {
    breaks_quorum: boolean;
    broker_id: number;
    can_stop: boolean;
    maintenance_until?: string | null;
    partition_count: number;
    partitions: Array<Schemas["PartitionBelowMinIsr"]>;
    summary: string;
  };
  ChangePreview: {
    details: Array<string>;
    is_protected?: boolean;
    losses: Array<string>;
    obstacles: Array<string>;
    records?: Int64 | null;
    unread: Array<Schemas["UnreadRecords"]>;
    values: Array<Schemas["ParsedConfig"]>;
    warnings: Array<string>;
  };
  ChangePreviews: {
    owner?: Schemas["OwnerPreview"] | null;
    passwords: Array<Schemas["PasswordComparison"]>;
    previews: Array<Schemas["ChangePreview"]>;
  };
  ClientAdvice: {
    client_id: string;
    problem: string;
    quota?: Schemas["SuggestedQuota"] | null;
    remedy?: string | null;
    user: string;
  };
  ClientCounts: {
    batches?: Int64 | null;
    errors?: Int64 | null;
    failed_logins?: Int64 | null;
    new_producers?: Int64 | null;
    records?: Int64 | null;
    throttled_ms: Int64;
  };
  ClientPage: {
    advice: Array<Schemas["ClientAdvice"]>;
    clients: Array<Schemas["ClientRow"]>;
    is_truncated: boolean;
    topic?: Schemas["TopicLastUse"] | null;
    total: number;
    unreached: Array<number>;
  };
  ClientRow: {
    address: string;
    brokers: Array<number>;
    bytes_in: number;
    bytes_out: number;
    client_id: string;
    connections: Int64;
    findings: Array<string>;
    has_more_topics: boolean;
    idle_seconds: number;
    is_logged_in: boolean;
    last_error?: string | null;
    last_minute: Schemas["ClientCounts"];
    records_per_batch?: number | null;
    requests?: number | null;
    software: string;
    topics: Array<Schemas["ClientTopic"]>;
    user: string;
  };
  ClientTopic: {
    batches_in: number;
    bytes_in: number;
    bytes_out: number;
    idle_seconds: number;
    name: string;
    reads: boolean;
    records_in: number;
    write_requests: number;
    writes: boolean;
  };
  CloseConnections: { address?: string | null; client_id?: string | null; user: string };
  ClosedConnections: { closed: number; unreached: Array<number> };
  ClusterData: {
    acls: Schemas["Link"];
    broker_configs: Schemas["Link"];
    brokers: Schemas["Link"];
    cluster_id: string;
    consumer_groups: Schemas["Link"];
    controller?: Schemas["Link"] | null;
    kind: string;
    metadata: Schemas["Metadata"];
    partition_reassignments: Schemas["Link"];
    topics: Schemas["Link"];
  };
  ClusterHealth: {
    checks: Array<Schemas["HealthCheck"]>;
    findings?: Array<Schemas["NodeFinding"]>;
    node_id: number;
    status: Schemas["HealthStatus"];
  };
  ClusterHistory: {
    brokers: Array<Schemas["BrokerSeries"]>;
    cluster: Schemas["LoadSeries"];
    window: Schemas["HistoryWindow"];
  };
  ClusterStatus: (Schemas["ClusterView"]) & ({ unreachable: Array<number> });
  ClusterView: {
    brokers: Array<Schemas["BrokerSummary"]>;
    cluster_id?: string | null;
    gossip: Array<Schemas["GossipSummary"]>;
    node_id: number;
    partitions: Schemas["PartitionSummary"];
    quorum: Schemas["QuorumSummary"];
    state: string;
  };
  ConfigChange: { name: string; operation?: Schemas["ConfigOperation"] | null; value?: string | null };
  ConfigData: {
    broker_id?: number | null;
    choices?: Array<string> | null;
    cluster_id: string;
    config_type?: string | null;
    documentation?: string | null;
    group_id?: string | null;
    group_types?: Array<Schemas["GroupProtocol"]> | null;
    is_default: boolean;
    is_internal?: boolean | null;
    is_read_only: boolean;
    is_sensitive: boolean;
    kind: string;
    meaning?: string | null;
    metadata: Schemas["Metadata"];
    name: string;
    source: string;
    synonyms: Array<Schemas["ConfigSynonymData"]>;
    syntax?: string | null;
    topic_name?: string | null;
    value?: string | null;
  };
  ConfigOperation: "SET" | "DELETE";
  ConfigPart: { after?: string | null; before?: string | null; name: string; of: string };
  ConfigSynonymData: { meaning?: string | null; name: string; source: string; value?: string | null };
  ConsumerAssignmentData: {
    cluster_id: string;
    consumer_group_id: string;
    consumer_id: string;
    kind: string;
    lag: Schemas["Link"];
    metadata: Schemas["Metadata"];
    partition: Schemas["Link"];
    partition_id: number;
    topic_name: string;
  };
  ConsumerData: {
    assignments: Schemas["Link"];
    client_id: string;
    cluster_id: string;
    consumer_group_id: string;
    consumer_id: string;
    instance_id?: string | null;
    kind: string;
    metadata: Schemas["Metadata"];
  };
  ConsumerGroupData: {
    cluster_id: string;
    consumer_group_id: string;
    consumers: Schemas["Link"];
    coordinator: Schemas["Link"];
    is_mixed_consumer_group: boolean;
    is_simple: boolean;
    kind: string;
    lag_summary: Schemas["Link"];
    metadata: Schemas["Metadata"];
    partition_assignor: string;
    state: string;
    type: string;
  };
  ConsumerGroupLagSummaryData: {
    cluster_id: string;
    consumer_group_id: string;
    kind: string;
    max_lag: Int64;
    max_lag_client_id: string;
    max_lag_consumer: Schemas["Link"];
    max_lag_consumer_id: string;
    max_lag_instance_id?: string | null;
    max_lag_partition: Schemas["Link"];
    max_lag_partition_id: number;
    max_lag_seconds?: number | null;
    max_lag_topic_name: string;
    metadata: Schemas["Metadata"];
    partitions_without_offset: number;
    total_lag: Int64;
  };
  ConsumerLagData: {
    client_id: string;
    cluster_id: string;
    consumer_group_id: string;
    consumer_id: string;
    current_offset: Int64;
    deleted_may_be_markers?: boolean | null;
    deleted_unread?: Int64 | null;
    instance_id?: string | null;
    kind: string;
    lag: Int64;
    lag_seconds?: number | null;
    log_end_offset: Int64;
    metadata: Schemas["Metadata"];
    partition_id: number;
    topic_name: string;
  };
  ContextId: { context: string; id: number };
  ControlledMember: { client_host: string; client_id: string; member_id: string; progress: string };
  ControllerSummary: { node_id: number };
  CreateAclRequestDataList: { data: Array<Schemas["AclBinding"]> };
  CreateMirror: {
    adopt?: Record<string, Array<Int64>>;
    dry_run?: boolean;
    inherit?: Schemas["MirroredAccess"] | null;
    name: string;
    settings: Schemas["MirrorSettings"];
  };
  CreateTopicRequestData: {
    configs?: Array<Schemas["TopicConfig"]> | null;
    partitions_count?: number | null;
    replicas_assignments?: Schemas["ReplicasAssignments"] | null;
    replication_factor?: number | null;
    topic_name: string;
    validate_only?: boolean | null;
  };
  Data: { data: string; type: string };
  DataDirectory: {
    broker_id: number;
    error?: string | null;
    path?: string | null;
    replica_bytes: Int64;
    replicas: number;
    total_bytes?: Int64 | null;
    usable_bytes?: Int64 | null;
  };
  DeadLetterData: {
    cause: string;
    decoded?: Schemas["DecodedRecord"] | null;
    delivery_count: number;
    headers: Array<Schemas["RecordHeaderData"]>;
    is_copy: boolean;
    key?: Schemas["Data"] | null;
    offset: Int64;
    partition_id: number;
    source: Schemas["DeadLetterSource"];
    timestamp?: string | null;
    topic_name: string;
    value?: Schemas["Data"] | null;
  };
  DeadLetterRules: { configs: Record<string, string> };
  DeadLetterSource: { offset: Int64; partition_id: number; topic_name: string };
  DecodedData: {
    error?: string | null;
    is_retriable: boolean;
    json?: string | null;
    message?: string | null;
    schema_id?: number | null;
    schema_type?: string | null;
    schema_version?: number | null;
    size?: number | null;
    subject?: string | null;
  };
  DecodedRecord: { key?: Schemas["DecodedData"] | null; value?: Schemas["DecodedData"] | null };
  DeleteQueueRequest: { dry_run?: boolean; keep_topics?: boolean };
  DeleteQueueResponse: { deleted_topics: Array<string>; kept_topics: Array<Schemas["KeptTopic"]> };
  DeletedAcls: { data: Array<Schemas["AclData"]> };
  DeletionBoundary: { before_offset: Int64; partition_id: number };
  DirectoryPart: { after?: string | null; before?: string | null; id: string };
  Drain: { begun: number; broker_id: number; replicas: number; warnings?: Array<string> };
  DrainToBegin: { bytes_per_second?: Int64 | null };
  EffectiveAccess: {
    allows_without_acl: boolean;
    enforced: boolean;
    host: string;
    is_super_user: boolean;
    resources: Array<Schemas["ResourceAccess"]>;
    total: number;
  };
  ElectedPartition: { leader?: number | null; partition: number; topic: string };
  ElectionOutcome: {
    elected: Array<Schemas["ElectedPartition"]>;
    refused: Array<Schemas["RefusedPartition"]>;
  };
  EmbeddedFormat: "BINARY" | "JSON" | "STRING" | "AVRO" | "JSONSCHEMA" | "PROTOBUF";
  EntityQuotas: { entity: Record<string, string | null>; limits: Record<string, number> };
  EventPage: { events: Array<Schemas["EventView"]>; next: Int64; oldest?: Int64 | null };
  EventView: {
    because: string;
    broker?: Schemas["BrokerPart"] | null;
    configs?: Array<Schemas["ConfigPart"]>;
    controller: number;
    directories?: Array<Schemas["DirectoryPart"]>;
    kind: string;
    more?: number;
    number: Int64;
    offset: Int64;
    partitions?: Array<Schemas["PartitionPart"]>;
    term: Int64;
    time: string;
    topics?: Array<string>;
    what: string;
  };
  FaultyPartition: { partition: number; topic: string };
  FaultyPartitions: { count: number; examples: Array<Schemas["FaultyPartition"]> };
  FeatureStatus: { finalized: number; latest: number; name: string };
  FinishRecovery: { listing_id?: string | null; without_brokers?: Array<number> };
  FoundData: { data: string; size: number; type: string };
  FoundHeader: { name: string; value?: Schemas["FoundData"] | null };
  FoundRecord: {
    decoded?: Schemas["DecodedRecord"] | null;
    groups?: Array<Schemas["RecordGroup"]> | null;
    header_count: number;
    headers: Array<Schemas["FoundHeader"]>;
    is_truncated: boolean;
    key?: Schemas["FoundData"] | null;
    offset: Int64;
    partition_id: number;
    timestamp_ms: Int64;
    topic_name: string;
    value?: Schemas["FoundData"] | null;
  };
  GossipSummary: { node_id: number; state: string };
  GroupCondition: {
    dead_letter_count?: Int64 | null;
    lag_seconds?: number | null;
    shares_dead_letters: boolean;
    troubles: Array<Schemas["GroupTrouble"]>;
  };
  GroupControl: {
    is_done: boolean;
    is_waiting: boolean;
    members: Array<Schemas["ControlledMember"]>;
    offsets: Array<Schemas["MovedGroupOffset"]>;
    operation?: string | null;
    paused_since_ms?: Int64 | null;
    refusal?: string | null;
    removed_members: number;
  };
  GroupDetails: {
    assignor: string;
    authorized_operations: Array<string>;
    coordinator: number;
    dead_letter_topic?: string | null;
    is_controllable: boolean;
    members: Array<Schemas["GroupMember"]>;
    name: string;
    partitions: Array<Schemas["GroupPartition"]>;
    protocol_type: string;
    state: string;
    troubles: Array<Schemas["GroupTrouble"]>;
    type: Schemas["GroupProtocol"];
  };
  GroupHistory: { groups: Array<Schemas["GroupSeries"]>; window: Schemas["HistoryWindow"] };
  GroupList: { errors: Array<string>; groups: Array<Schemas["GroupRow"]>; total: number };
  GroupMember: {
    assignment: Record<string, Array<number>>;
    client_host: string;
    client_id: string;
    instance_id?: string | null;
    is_reconciling: boolean;
    member_id: string;
  };
  GroupPartition: {
    deleted_may_be_markers: boolean;
    deleted_unread?: Int64 | null;
    error?: string | null;
    held_back?: Int64 | null;
    high_watermark?: Int64 | null;
    lag?: Int64 | null;
    lag_seconds?: number | null;
    log_start_offset?: Int64 | null;
    offset?: Int64 | null;
    partition: number;
    topic: string;
  };
  GroupPauseRequest: { timeout_ms?: number | null };
  GroupProtocol: "CLASSIC" | "CONSUMER" | "STREAMS" | "SHARE";
  GroupRow: {
    condition?: Schemas["GroupCondition"] | null;
    error?: string | null;
    lag?: Int64 | null;
    members: number;
    name: string;
    protocol_type: string;
    state: string;
    topic_count: number;
    topics: Array<string>;
    type: Schemas["GroupProtocol"];
  };
  GroupSeries: { lag: Array<number | null>; name: string };
  GroupSkip: {
    control?: Schemas["GroupControl"] | null;
    current_offset: Int64;
    first_offset: Int64;
    new_offset: Int64;
  };
  GroupSkipRequest: {
    count?: number | null;
    current_offset?: Int64 | null;
    dry_run?: boolean;
    partition: number;
    timeout_ms?: number | null;
    topic: string;
  };
  GroupTrouble: { kind: string; summary: string };
  HangingTransaction: { first_offset: Int64; partition: number; topic: string };
  Health: { reasons?: Array<string>; status: string; warnings?: Array<string> };
  HealthCheck: {
    found: string;
    name: string;
    repair?: string | null;
    status: Schemas["HealthStatus"];
    topics: Array<string>;
  };
  HealthStatus: "healthy" | "at_risk" | "degraded" | "unavailable";
  HistoryLimits: { groups: number; offsets: number; partitions: number; topics: number };
  HistoryWindow: {
    limits: Schemas["HistoryLimits"];
    missing_nodes: Array<number>;
    points: number;
    start_ms: Int64;
    step_ms: number;
    truncated: boolean;
  };
  HostedReplica: {
    partition: number;
    replicas: Array<number>;
    role: Schemas["HostedReplicaRole"];
    size_bytes?: Int64 | null;
    topic: string;
  };
  HostedReplicaPage: { replicas: Array<Schemas["HostedReplica"]>; total: number };
  HostedReplicaRole: "offline" | "out_of_sync" | "copying" | "leader" | "follower";
  ImportPreview: {
    bytes: number;
    counts: Schemas["ImportedSchemas"];
    unusable: Array<Schemas["UnusableVersion"]>;
  };
  ImportSchemas: { schemas: Array<Schemas["SchemaBody"]>; settings?: Array<Schemas["ScopeSettings"]> };
  ImportUsers: { dry_run?: boolean; users: Array<Schemas["UserCredentials"]> };
  ImportedSchemas: { imported: number; unchanged: number };
  ImportedUser: { message?: string | null; name: string; outcome: string };
  ImportedUsers: { users: Array<Schemas["ImportedUser"]> };
  JsonOperator: "EQUALS" | "NOT_EQUALS" | "CONTAINS" | "GREATER" | "GREATER_OR_EQUAL" | "LESS" | "LESS_OR_EQUAL";
  KeptTopic: { reason: string; topic_name: string };
  LeadersToElect: {
    broker?: number | null;
    partition?: number | null;
    topic?: string | null;
    unclean?: boolean;
  };
  Link: { related: string };
  ListMetadata: { next?: string | null; self: string };
  List_AclData: {
    data: Array<(Schemas["AclBinding"]) & ({ cluster_id: string; kind: string; metadata: Schemas["Metadata"] })>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_BrokerData: {
    data: Array<{
      broker_id: number;
      cluster_id: string;
      configs: Schemas["Link"];
      host?: string | null;
      kind: string;
      metadata: Schemas["Metadata"];
      partition_replicas: Schemas["Link"];
      port?: number | null;
      rack?: string | null;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_ClusterData: {
    data: Array<{
      acls: Schemas["Link"];
      broker_configs: Schemas["Link"];
      brokers: Schemas["Link"];
      cluster_id: string;
      consumer_groups: Schemas["Link"];
      controller?: Schemas["Link"] | null;
      kind: string;
      metadata: Schemas["Metadata"];
      partition_reassignments: Schemas["Link"];
      topics: Schemas["Link"];
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_ConfigData: {
    data: Array<{
      broker_id?: number | null;
      choices?: Array<string> | null;
      cluster_id: string;
      config_type?: string | null;
      documentation?: string | null;
      group_id?: string | null;
      group_types?: Array<Schemas["GroupProtocol"]> | null;
      is_default: boolean;
      is_internal?: boolean | null;
      is_read_only: boolean;
      is_sensitive: boolean;
      kind: string;
      meaning?: string | null;
      metadata: Schemas["Metadata"];
      name: string;
      source: string;
      synonyms: Array<Schemas["ConfigSynonymData"]>;
      syntax?: string | null;
      topic_name?: string | null;
      value?: string | null;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_ConsumerAssignmentData: {
    data: Array<{
      cluster_id: string;
      consumer_group_id: string;
      consumer_id: string;
      kind: string;
      lag: Schemas["Link"];
      metadata: Schemas["Metadata"];
      partition: Schemas["Link"];
      partition_id: number;
      topic_name: string;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_ConsumerData: {
    data: Array<{
      assignments: Schemas["Link"];
      client_id: string;
      cluster_id: string;
      consumer_group_id: string;
      consumer_id: string;
      instance_id?: string | null;
      kind: string;
      metadata: Schemas["Metadata"];
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_ConsumerGroupData: {
    data: Array<{
      cluster_id: string;
      consumer_group_id: string;
      consumers: Schemas["Link"];
      coordinator: Schemas["Link"];
      is_mixed_consumer_group: boolean;
      is_simple: boolean;
      kind: string;
      lag_summary: Schemas["Link"];
      metadata: Schemas["Metadata"];
      partition_assignor: string;
      state: string;
      type: string;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_ConsumerLagData: {
    data: Array<{
      client_id: string;
      cluster_id: string;
      consumer_group_id: string;
      consumer_id: string;
      current_offset: Int64;
      deleted_may_be_markers?: boolean | null;
      deleted_unread?: Int64 | null;
      instance_id?: string | null;
      kind: string;
      lag: Int64;
      lag_seconds?: number | null;
      log_end_offset: Int64;
      metadata: Schemas["Metadata"];
      partition_id: number;
      topic_name: string;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_DeadLetterData: {
    data: Array<{
      cause: string;
      decoded?: Schemas["DecodedRecord"] | null;
      delivery_count: number;
      headers: Array<Schemas["RecordHeaderData"]>;
      is_copy: boolean;
      key?: Schemas["Data"] | null;
      offset: Int64;
      partition_id: number;
      source: Schemas["DeadLetterSource"];
      timestamp?: string | null;
      topic_name: string;
      value?: Schemas["Data"] | null;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_PartitionData: {
    data: Array<{
      cluster_id: string;
      kind: string;
      leader?: Schemas["Link"] | null;
      metadata: Schemas["Metadata"];
      partition_id: number;
      reassignment: Schemas["Link"];
      replicas: Schemas["Link"];
      topic_name: string;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_ReassignmentData: {
    data: Array<{
      adding_replicas: Array<number>;
      cluster_id: string;
      kind: string;
      metadata: Schemas["Metadata"];
      partition_id: number;
      removing_replicas: Array<number>;
      replicas: Schemas["Link"];
      topic_name: string;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_RecordData: {
    data: Array<{
      cluster_id: string;
      decoded?: Schemas["DecodedRecord"] | null;
      headers: Array<Schemas["RecordHeaderData"]>;
      key?: Schemas["Data"] | null;
      kind: string;
      metadata: Schemas["Metadata"];
      offset: Int64;
      partition_id: number;
      timestamp?: string | null;
      topic_name: string;
      value?: Schemas["Data"] | null;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_ReplicaData: {
    data: Array<{
      broker: Schemas["Link"];
      broker_id: number;
      cluster_id: string;
      is_in_sync: boolean;
      is_leader: boolean;
      kind: string;
      metadata: Schemas["Metadata"];
      partition_id: number;
      topic_name: string;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_ShareGroupData: {
    data: Array<{
      cluster_id: string;
      configs: Schemas["Link"];
      consumer_count: number;
      consumers: Schemas["Link"];
      coordinator: Schemas["Link"];
      dead_letter_count?: Int64 | null;
      dead_letter_topic?: string | null;
      dead_letters: Schemas["Link"];
      kind: string;
      metadata: Schemas["Metadata"];
      partitions: Schemas["Link"];
      share_group_id: string;
      shares_dead_letters: boolean;
      state: string;
      topic_names: Array<string>;
      total_lag?: Int64 | null;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_SharePartitionData: {
    data: Array<{
      counts?: Schemas["UnfinishedCounts"] | null;
      dead_letter_error?: string | null;
      error?: Schemas["Problem"] | null;
      log_end_offset?: Int64 | null;
      partition_id: number;
      read_error?: string | null;
      records: Schemas["Link"];
      stall?: string | null;
      start_offset?: Int64 | null;
      topic_name: string;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_TopicData: {
    data: Array<{
      authorized_operations?: Array<string> | null;
      cluster_id: string;
      configs: Schemas["Link"];
      durability: string;
      is_internal: boolean;
      kind: string;
      metadata: Schemas["Metadata"];
      partition_reassignments: Schemas["Link"];
      partitions: Schemas["Link"];
      partitions_count: number;
      replication_factor: number;
      topic_name: string;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  List_UnfinishedRecord: {
    data: Array<{
      blocked_by?: Int64 | null;
      consumer?: string | null;
      decoded?: Schemas["DecodedRecord"] | null;
      delivery_count: number;
      key?: Schemas["Data"] | null;
      locked_for_ms?: Int64 | null;
      offset: Int64;
      partition_id: number;
      record: Schemas["Link"];
      remaining_ms?: Int64 | null;
      state: Schemas["UnfinishedState"];
      timestamp?: string | null;
      topic_name: string;
      value?: Schemas["Data"] | null;
    }>;
    kind: string;
    metadata: Schemas["ListMetadata"];
  };
  ListedAuditEntry: {
    action: string;
    address: string;
    count: Int64;
    detail: string;
    error: string;
    group: string;
    kind: string;
    listener: string;
    node: number;
    outcome: string;
    principal: string;
    resource: string;
    sequence: Int64;
    time: string;
  };
  LiveCluster: {
    controller?: number | null;
    has_majority: boolean;
    link_count: number;
    links: Array<Schemas["ReplicationLink"]>;
    node_id: number;
    nodes: Array<Schemas["LiveNode"]>;
    partitions: Schemas["LivePartitions"];
    topics: number;
  };
  LiveNode: {
    address: string;
    cordoned: boolean;
    gossip?: string | null;
    is_broker: boolean;
    is_voter: boolean;
    leaders: number;
    maintenance: boolean;
    node_id: number;
    out_of_sync: number;
    rack?: string | null;
    replicas: number;
    state: Schemas["LiveNodeState"];
  };
  LiveNodeState: "down" | "fenced" | "stopping" | "disk_trouble" | "suspect" | "up";
  LivePartitions: {
    offline: Schemas["FaultyPartitions"];
    reassigning: number;
    total: number;
    under_min_isr: Schemas["FaultyPartitions"];
    under_replicated: Schemas["FaultyPartitions"];
  };
  LoadSeries: (Schemas["TrafficSeries"]) & ({
    lag: Array<number | null>;
    produce_p50_ms: Array<number | null>;
    produce_p95_ms: Array<number | null>;
    produce_p99_ms: Array<number | null>;
  });
  LogLevel: { level: string };
  LoginMethod: "anonymous" | "basic" | "bearer" | "certificate" | "cookie" | "kafka";
  LogsToAdopt: { topic: string; topic_id: string };
  MaintenanceToBegin: { duration_ms?: Int64 | null; extend?: boolean; force?: boolean };
  MemberPage: { next?: string | null; users: Array<Schemas["UserMemberships"]> };
  Metadata: { resource_name: string; self: string };
  MirrorActionRequest: { fence?: boolean; finish?: boolean; no_fence?: boolean; topics?: Array<string> };
  MirrorAttachPlan: {
    findings: Array<Schemas["MirrorFinding"]>;
    reopens: boolean;
    topics: Array<Schemas["AttachedMirrorTopic"]>;
  };
  MirrorFinding: { is_error: boolean; kind: string; message: string; subject: string };
  MirrorGroupsStatus: { count: number; read_ms?: Int64 | null; waiting_for?: string | null };
  MirrorLag: {
    bytes_per_second: Int64;
    progress?: number | null;
    records?: Int64 | null;
    remaining_seconds?: number | null;
    seconds?: number | null;
  };
  MirrorList: { mirrors: Array<Schemas["MirrorStatus"]> };
  MirrorPartitionStatus: {
    aborted_transactions: number;
    error?: string | null;
    high_watermark?: Int64 | null;
    lag: Schemas["MirrorLag"];
    partition: number;
    source_high_watermark?: Int64 | null;
    switch_offset?: Int64 | null;
  };
  MirrorPlan: {
    acls: number;
    findings: Array<Schemas["MirrorFinding"]>;
    groups: Array<string>;
    quotas: number;
    source_cluster_id: string;
    topics: Array<Schemas["PlannedMirrorTopic"]>;
    users: number;
  };
  MirrorPromotionPreview: {
    findings: Array<Schemas["MirrorFinding"]>;
    topics: Array<string>;
    unfenced: Array<string>;
  };
  MirrorSettings: {
    acls?: boolean | null;
    exclude_groups?: Array<string>;
    exclude_topics?: Array<string>;
    groups?: Array<string>;
    local_retention?: boolean;
    quotas?: boolean;
    source?: Array<string>;
    throttle?: Int64 | null;
    topics?: Array<string>;
    users?: boolean;
  };
  MirrorStatus: {
    coordinator?: number | null;
    findings: Array<Schemas["MirrorFinding"]>;
    groups: Schemas["MirrorGroupsStatus"];
    lag: Schemas["MirrorLag"];
    lag_without_stopped?: Schemas["MirrorLag"] | null;
    name: string;
    phase: string;
    settings: Schemas["MirrorSettings"];
    source_cluster_id: string;
    topics: Array<Schemas["MirrorTopicStatus"]>;
  };
  MirrorTopicStatus: {
    caught_up_ms?: Int64 | null;
    error?: string | null;
    is_compacted: boolean;
    lag: Schemas["MirrorLag"];
    name: string;
    partition_count: number;
    partitions: Array<Schemas["MirrorPartitionStatus"]>;
    state: string;
    waiting_for?: string | null;
  };
  MirrorVerification: {
    compared_groups: number;
    compared_partitions: number;
    compared_records: Int64;
    finding?: Schemas["MirrorFinding"] | null;
    id: string;
    notes: Array<Schemas["MirrorFinding"]>;
    partitions: number;
    started_ms?: Int64 | null;
    state: string;
    topics: Array<string>;
    uncopied_records: Int64;
  };
  MirroredAccess: {
    acls?: Array<Schemas["AclBinding"]>;
    memberships?: Record<string, Array<string>>;
    own_denies?: Array<Schemas["AclBinding"]>;
    revoked_acls?: Array<Schemas["AclBinding"]>;
    revoked_memberships?: Record<string, Array<string>>;
    revoked_users?: Array<string>;
    users?: Record<string, string>;
  };
  Move: {
    adding: Array<number>;
    bytes_per_second?: Int64 | null;
    copied_bytes?: Int64 | null;
    in_sync: Array<number>;
    is_unchanged?: boolean;
    partition: number;
    removing: Array<number>;
    stalled?: string | null;
    to: Array<number>;
    topic: string;
    total_bytes?: Int64 | null;
  };
  MovePage: {
    bytes_per_second?: Int64 | null;
    moves: Array<Schemas["Move"]>;
    next?: string | null;
    total: number;
  };
  MovedGroupOffset: { new_offset: Int64; old_offset?: Int64 | null; partition: number; topic: string };
  Moves: {
    bytes_per_second?: Int64 | null;
    losses?: Array<string> | null;
    moves: Array<Schemas["Move"]>;
  };
  MovesToBegin: {
    bytes_per_second?: Int64 | null;
    dry_run?: boolean;
    partitions?: Array<Schemas["PartitionToMove"]>;
    version?: number;
  };
  NewPassword: { iterations?: number | null; only_new?: boolean; password: string };
  NodeFinding: {
    cause: string;
    client_id?: string | null;
    code: string;
    group?: string | null;
    node_id: number;
    remedy: string;
    severity: string;
    subject?: string | null;
    topic?: string | null;
  };
  NodeSecurity: {
    anonymous_clients: Array<string>;
    authorizer: string;
    authorizer_settings?: string | null;
    certificate_problems?: Array<string>;
    denials: Array<string>;
    http_authentication: string;
    peer_security: string;
  };
  OffsetChange: {
    current_offset?: Int64 | null;
    new_offset: Int64;
    partition: number;
    replayed?: Int64 | null;
    requested_offset?: Int64 | null;
    skipped?: Int64 | null;
    skipped_at_most?: Int64 | null;
    topic: string;
  };
  OidcFinish: { attempt: string; code: string; redirect_uri: string; state: string };
  OidcProvider: { issuer?: string | null };
  OidcRedirect: { attempt: string; url: string };
  OidcStart: { redirect_uri: string };
  OwnerPreview: { groups: Array<string>; holders: Record<string, string> };
  OwnerQuery: { marks: string; name: string; with_groups: boolean };
  Ownership: "owned" | "hanging" | "unknown";
  ParsedConfig: { meaning?: string | null; name: string; value: string };
  PartitionBelowMinIsr: { min_insync_replicas: number; partition: number; remaining: number; topic: string };
  PartitionData: {
    cluster_id: string;
    kind: string;
    leader?: Schemas["Link"] | null;
    metadata: Schemas["Metadata"];
    partition_id: number;
    reassignment: Schemas["Link"];
    replicas: Schemas["Link"];
    topic_name: string;
  };
  PartitionHistory: { partitions: Array<Schemas["PartitionSeries"]>; window: Schemas["HistoryWindow"] };
  PartitionPart: {
    elr: Array<number>;
    isr: Array<number>;
    isr_before: Array<number>;
    leader?: number | null;
    leader_before?: number | null;
    leader_epoch: number;
    partition: number;
    topic: string;
  };
  PartitionSeries: { lag: Array<number | null>; partition: number; topic: string };
  PartitionSummary: {
    in_trouble: Array<Schemas["PartitionTrouble"]>;
    offline: number;
    topics_in_trouble: number;
    total: number;
    under_min_isr: number;
    under_replicated: number;
    worst_topics: Array<Schemas["TopicTrouble"]>;
  };
  PartitionToMove: {
    log_dirs?: Array<string> | null;
    partition: number;
    replicas: Array<number>;
    topic: string;
  };
  PartitionTrouble: {
    isr: Array<number>;
    leader?: number | null;
    partition: number;
    replicas: Array<number>;
    topic: string;
  };
  PartitionWithOffsetsData: {
    cluster_id: string;
    earliest_offset: Int64;
    kind: string;
    latest_offset: Int64;
    metadata: Schemas["Metadata"];
    partition_id: number;
    topic_name: string;
  };
  PasswordComparison: { matches: boolean; salts: Array<Schemas["PasswordSalt"]> };
  PasswordQuery: { digests: Array<string>; user: string };
  PasswordSalt: { iterations: number; mechanism: number; salt: string };
  PlanToApply: { moves: Array<Schemas["PlannedMove"]> };
  PlannedMirrorTopic: { name: string; partitions: number; records: Int64 };
  PlannedMove: {
    bytes?: Int64;
    from?: Array<number>;
    goal: string;
    partition: number;
    partition_epoch?: number | null;
    reason?: string;
    to: Array<number>;
    topic: string;
    topic_id: string;
  };
  PreviewImport: {
    assumed?: Array<Schemas["SchemaBody"]>;
    assumed_bytes?: number;
    schemas: Array<Schemas["SchemaBody"]>;
    settings?: Array<Schemas["ScopeSettings"]>;
  };
  PreviewRequest: {
    brief?: boolean;
    changes: Array<Schemas["ProposedChange"]>;
    owner?: Schemas["OwnerQuery"] | null;
    passwords?: Array<Schemas["PasswordQuery"]>;
  };
  Problem: {
    detail: string;
    error_code: number;
    kafka_error?: string | null;
    kafka_error_code?: number | null;
    message: string;
    status: number;
    title: string;
  };
  ProduceBatchRequest: { entries: Array<Schemas["ProduceBatchRequestEntry"]> };
  ProduceBatchRequestEntry: {
    headers?: Array<Schemas["ProduceRequestHeader"]> | null;
    id: string;
    key?: Schemas["ProduceRequestData"] | null;
    partition_id?: number | null;
    timestamp?: string | null;
    value?: Schemas["ProduceRequestData"] | null;
  };
  ProduceBatchResponse: {
    failures: Array<Schemas["ProduceBatchResponseFailureEntry"]>;
    successes: Array<Schemas["ProduceBatchResponseSuccessEntry"]>;
  };
  ProduceBatchResponseFailureEntry: { error_code: number; id: string; message: string };
  ProduceBatchResponseSuccessEntry: (Schemas["WrittenRecord"]) & ({ id: string });
  ProduceRequest: {
    headers?: Array<Schemas["ProduceRequestHeader"]> | null;
    key?: Schemas["ProduceRequestData"] | null;
    partition_id?: number | null;
    timestamp?: string | null;
    value?: Schemas["ProduceRequestData"] | null;
  };
  ProduceRequestData: {
    data: unknown;
    message?: string | null;
    schema_id?: number | null;
    schema_version?: number | null;
    subject?: string | null;
    subject_name_strategy?: Schemas["SubjectNameStrategy"] | null;
    type?: Schemas["EmbeddedFormat"] | null;
  };
  ProduceRequestHeader: { name: string; value?: string | null };
  ProduceResponse: {
    cluster_id?: string;
    error_code: number;
    key?: Schemas["ProduceResponseData"] | null;
    message?: string;
    offset?: Int64;
    partition_id?: number;
    timestamp?: string;
    topic_name?: string;
    value?: Schemas["ProduceResponseData"] | null;
  };
  ProduceResponseData: {
    schema_id?: number | null;
    schema_version?: number | null;
    size: number;
    subject?: string | null;
    type: Schemas["EmbeddedFormat"];
  };
  ProposedAccess: {
    create_acls?: Array<Schemas["AclBinding"]>;
    create_users?: Array<string>;
    delete_acls?: Array<Schemas["AclBinding"]>;
    delete_users?: Array<string>;
    join_groups?: Array<Schemas["UserMemberships"]>;
    leave_groups?: Array<Schemas["UserMemberships"]>;
  };
  ProposedAction: "alter_configs" | "delete_topic" | "delete_records" | "delete_group" | "reset_offsets" | "alter_access" | "purge_queue" | "delete_schemas" | "abort_transaction" | "abort_hanging_transaction" | "drain_broker" | "unregister_broker" | "cancel_reassignments";
  ProposedChange: {
    access?: Schemas["ProposedAccess"] | null;
    action: Schemas["ProposedAction"];
    broker?: number | null;
    configs?: Record<string, string | null>;
    group?: string | null;
    offsets?: Array<Schemas["ProposedOffset"]>;
    partition?: number | null;
    schemas?: Schemas["ProposedSchemaDeletion"] | null;
    topic?: string | null;
    transactional_id?: string | null;
  };
  ProposedOffset: { offset: Int64; partition: number };
  ProposedSchemaDeletion: { permanent?: boolean; subject: string; version?: number | null };
  PurgeRequest: Record<string, never>;
  PurgeResponse: { purged: Int64 };
  QueueRequest: {
    configs?: Record<string, string> | null;
    only_new?: boolean;
    partitions_count?: number | null;
    replication_factor?: number | null;
    topic_name?: string | null;
  };
  QueueResponse: { dead_letter_topic?: string | null; topic_name: string; warnings: Array<string> };
  QuorumInfo: {
    high_watermark: Int64;
    leader: number;
    log_end_offset: Int64;
    observers: Array<Schemas["QuorumReplica"]>;
    term: number;
    voters: Array<Schemas["QuorumReplica"]>;
  };
  QuorumReplica: {
    directory_id: string;
    lag: Int64;
    last_caught_up_time?: string | null;
    last_fetch_time?: string | null;
    log_end_offset: Int64;
    node_id: number;
  };
  QuorumSummary: {
    applied_index: Int64;
    controller?: Schemas["ControllerSummary"] | null;
    has_majority?: boolean | null;
    term: Int64;
    voter_states: Array<Schemas["VoterSummary"]>;
    voters: Array<string>;
  };
  QuotaChanges: {
    entity: Record<string, string | null>;
    limits: Record<string, number | string | null>;
    validate_only?: boolean | null;
  };
  QuotaPage: {
    applicable: Record<string, Array<string>>;
    next?: string | null;
    quotas: Array<Schemas["EntityQuotas"]>;
  };
  Rate: { bytes_per_second: Int64 };
  Rates: { bytes_in: number; bytes_out: number; records_in: number; records_out: number };
  Reason: { event?: Int64 | null; text: string; time?: string | null };
  ReassignmentData: {
    adding_replicas: Array<number>;
    cluster_id: string;
    kind: string;
    metadata: Schemas["Metadata"];
    partition_id: number;
    removing_replicas: Array<number>;
    replicas: Schemas["Link"];
    topic_name: string;
  };
  ReceiveRequest: {
    consumer?: string | null;
    decode?: boolean | null;
    lock_ms?: number | null;
    max_records?: number | null;
    topics?: Array<string> | null;
    wait_ms?: number | null;
  };
  ReceiveResponse: { records: Array<Schemas["ReceivedRecord"]> };
  ReceivedRecord: {
    decoded?: Schemas["DecodedRecord"] | null;
    delivery_count: number;
    headers: Array<Schemas["RecordHeaderData"]>;
    key?: Schemas["Data"] | null;
    lock_ms: Int64;
    offset: Int64;
    partition_id: number;
    receipt: string;
    timestamp?: string | null;
    topic_name: string;
    value?: Schemas["Data"] | null;
  };
  RecordData: {
    cluster_id: string;
    decoded?: Schemas["DecodedRecord"] | null;
    headers: Array<Schemas["RecordHeaderData"]>;
    key?: Schemas["Data"] | null;
    kind: string;
    metadata: Schemas["Metadata"];
    offset: Int64;
    partition_id: number;
    timestamp?: string | null;
    topic_name: string;
    value?: Schemas["Data"] | null;
  };
  RecordDeletion: { partitions: Array<Schemas["DeletionBoundary"]>; topic_id?: string | null };
  RecordDeletionResult: { errors: Array<Schemas["RecordsError"]>; partitions: Array<Schemas["DeletionBoundary"]> };
  RecordFilter: {
    ignore_case?: boolean | null;
    mode?: Schemas["RecordFilterMode"] | null;
    operator?: Schemas["JsonOperator"] | null;
    parts?: Array<Schemas["RecordPart"]> | null;
    path?: string | null;
    text: string;
  };
  RecordFilterMode: "SUBSTRING" | "REGEX" | "JSON";
  RecordGroup: { has_passed?: boolean | null; name: string };
  RecordHeaderData: { name: string; value?: string | null };
  RecordOrder: "NEWEST" | "OLDEST" | "TAIL";
  RecordPart: "KEY" | "VALUE" | "HEADERS";
  RecordSearch: {
    cursor?: string | null;
    decode?: boolean | null;
    filter?: Schemas["RecordFilter"] | null;
    groups?: boolean | null;
    key?: string | null;
    key_base64?: string | null;
    limit?: number | null;
    look_ahead?: Int64 | null;
    max_bytes?: number | null;
    max_time_ms?: number | null;
    offset?: Int64 | null;
    order?: Schemas["RecordOrder"] | null;
    partitions?: Array<number> | null;
    read_uncommitted?: boolean | null;
    timestamp_ms?: Int64 | null;
    topics?: Array<string> | null;
    truncate_bytes?: number | null;
  };
  RecordSearchPage: {
    cursor?: string | null;
    deleted_offsets: Int64;
    errors: Array<Schemas["RecordsError"]>;
    group_errors?: Array<string> | null;
    partitions: Array<Schemas["SearchedPartition"]>;
    records: Array<Schemas["FoundRecord"]>;
    remaining_offsets: Int64;
    scanned_bytes: number;
    scanned_records: number;
    unchecked_offsets: Int64;
  };
  RecordsError: { error: Schemas["Problem"]; partition_id: number; topic_name: string };
  RecoveryStatus: {
    in_progress: boolean;
    listing_id?: string | null;
    offline_partitions: number;
    unchecked_brokers: Array<number>;
    unknown_logs: Array<Schemas["UnknownLogs"]>;
  };
  RedriveRequest: {
    dry_run?: boolean;
    max_records?: number | null;
    republish_to?: string | null;
    skip?: boolean | null;
    until?: string | null;
  };
  RedriveResponse: {
    blocked?: Schemas["Problem"] | null;
    done: boolean;
    redriven: number;
    remaining: Int64;
    republished: number;
    skipped: number;
    until: string;
  };
  RefusedPartition: { detail: string; kafka_error?: string | null; partition: number; topic: string };
  RegistryErrorBody: { error_code: number; message: string };
  RegistryOwnership: "unused" | "owned" | "external" | "mirrored" | "unknown";
  RegistryStatus: {
    bytes?: number;
    bytes_max?: number;
    error?: string | null;
    id_conflicts?: Int64;
    largest_subject?: string | null;
    last_id_conflict?: string | null;
    last_skipped?: string | null;
    leader?: number | null;
    loaded?: boolean;
    ownership?: Schemas["RegistryOwnership"];
    schemas?: number;
    skipped_records?: Int64;
    subjects?: number;
    versions?: number;
  };
  ReplicaData: {
    broker: Schemas["Link"];
    broker_id: number;
    cluster_id: string;
    is_in_sync: boolean;
    is_leader: boolean;
    kind: string;
    metadata: Schemas["Metadata"];
    partition_id: number;
    topic_name: string;
  };
  ReplicasAssignment: { broker_ids: Array<number>; partition_id: number };
  ReplicasAssignments: Record<string, Array<number>> | Array<Schemas["ReplicasAssignment"]>;
  ReplicationFactorChange: {
    bytes_per_second?: Int64 | null;
    dry_run?: boolean;
    replication_factor: number;
    topics?: Array<string>;
  };
  ReplicationHealth: "healthy" | "under_replicated" | "under_min_isr" | "offline";
  ReplicationLink: { follower: number; leader: number; out_of_sync: number; partitions: number };
  ResetError: { error: string; partition: number; topic: string };
  ResetPreview: {
    changes: Array<Schemas["OffsetChange"]>;
    errors: Array<Schemas["ResetError"]>;
    members: number;
    obstacle?: string | null;
    warnings: Array<string>;
  };
  ResetPreviewRequest: {
    partitions?: Array<number> | null;
    to: Schemas["ResetStrategy"];
    topic?: string | null;
    value?: Int64 | null;
  };
  ResetRequest: {
    allow_running?: boolean;
    changes: Array<Schemas["OffsetChange"]>;
    timeout_ms?: number | null;
  };
  ResetStrategy: "earliest" | "latest" | "time" | "offset" | "shift";
  ResourceAccess: {
    allowed: Array<string>;
    denied: Array<string>;
    pattern_type: string;
    resource_name: string;
    resource_type: string;
  };
  RestorePointInfo: {
    cluster_id?: string;
    deferred?: Int64 | null;
    incomplete?: Int64 | null;
    name?: string;
    stale_coordinators?: Int64 | null;
    time_ms?: Int64;
  };
  RestorePointList: { points?: Array<Schemas["RestorePointInfo"]> };
  RestorePointStatus: {
    abandoned?: Schemas["RestorePointInfo"] | null;
    age_ms?: Int64 | null;
    error?: string | null;
    newest?: Schemas["RestorePointInfo"] | null;
    stale_coordinators?: Int64;
    topic_restore?: Schemas["TopicRestoreStatus"] | null;
  };
  RestoreTopic: { at_ms?: Int64 | null; dry_run?: boolean; new_name?: string | null; topic: string };
  RestoredPartition: {
    bytes?: Int64;
    end?: Int64;
    incomplete?: boolean;
    log_start?: Int64;
    partition?: number;
  };
  RestoredTopic: {
    name?: string;
    partitions?: Array<Schemas["RestoredPartition"]>;
    point?: Schemas["RestorePointInfo"];
  };
  SaltedKeys: { iterations: number; salt: string; server_key: string; stored_key: string };
  SchemaBody: {
    deleted?: boolean;
    guid?: string | null;
    id?: number | null;
    metadata?: unknown;
    references?: Array<Schemas["SchemaReference"]>;
    ruleSet?: unknown;
    schema?: string;
    schemaType?: string | null;
    subject?: string | null;
    version?: number | null;
  };
  SchemaCompatibility: { is_compatible: boolean; messages?: Array<string> | null };
  SchemaConfig: {
    alias?: string | null;
    compatibility?: string | null;
    compatibilityGroup?: string | null;
    compatibilityLevel?: string | null;
    compatibilityPolicy?: string | null;
    defaultMetadata?: unknown;
    defaultRuleSet?: unknown;
    normalize?: boolean | null;
    overrideMetadata?: unknown;
    overrideRuleSet?: unknown;
  };
  SchemaDiff: { from: number; lines: Array<Schemas["SchemaDiffLine"]>; subject: string; to: number };
  SchemaDiffLine: { change: string; text: string };
  SchemaMode: { mode?: string };
  SchemaReference: { name: string; subject: string; version: number };
  ScopeSettings: { config?: Schemas["SchemaConfig"] | null; mode?: string | null; scope: string };
  SearchedPartition: {
    end_offset: Int64;
    partition_id: number;
    remaining_offsets: Int64;
    start_offset: Int64;
    topic_name: string;
  };
  SecurityStatus: {
    nodes: Record<string, Schemas["NodeSecurity"]>;
    unchecked_nodes: Array<number>;
    unowned_dead_letters?: Array<string>;
  };
  ShareGroupData: {
    cluster_id: string;
    configs: Schemas["Link"];
    consumer_count: number;
    consumers: Schemas["Link"];
    coordinator: Schemas["Link"];
    dead_letter_count?: Int64 | null;
    dead_letter_topic?: string | null;
    dead_letters: Schemas["Link"];
    kind: string;
    metadata: Schemas["Metadata"];
    partitions: Schemas["Link"];
    share_group_id: string;
    shares_dead_letters: boolean;
    state: string;
    topic_names: Array<string>;
    total_lag?: Int64 | null;
  };
  SharePartitionData: {
    counts?: Schemas["UnfinishedCounts"] | null;
    dead_letter_error?: string | null;
    error?: Schemas["Problem"] | null;
    log_end_offset?: Int64 | null;
    partition_id: number;
    read_error?: string | null;
    records: Schemas["Link"];
    stall?: string | null;
    start_offset?: Int64 | null;
    topic_name: string;
  };
  StorageView: {
    directories: Array<Schemas["DataDirectory"]>;
    more: number;
    next?: string | null;
    replicas: Array<Schemas["StoredReplica"]>;
  };
  StoredReplica: {
    broker_id: number;
    is_future: boolean;
    offset_lag: Int64;
    partition: number;
    size_bytes: Int64;
    topic: string;
  };
  SubjectList: { subjects: Array<Schemas["SubjectSummary"]>; total: number };
  SubjectNameStrategy: "TOPIC_NAME" | "RECORD_NAME" | "TOPIC_RECORD_NAME";
  SubjectSummary: {
    compatibility: string;
    deleted: boolean;
    latest_id: number;
    latest_version: number;
    schema_type: string;
    subject: string;
    versions: number;
  };
  SubjectVersion: { subject: string; version: number };
  SuggestedQuota: {
    client_id?: string | null;
    command: string;
    is_throttled: boolean;
    producer_byte_rate: Int64;
  };
  SweepStatus: {
    deleted_objects?: Int64;
    error?: string | null;
    finished_ms?: Int64 | null;
    stored_bytes?: Int64 | null;
  };
  TieredPartition: {
    error?: string | null;
    high_watermark?: Int64;
    leader?: number;
    local_start?: Int64;
    log_start?: Int64;
    partition?: number;
    remote_end?: Int64 | null;
    usage?: Schemas["TieringUsage"];
  };
  TieredTopic: {
    compacted?: boolean;
    copy_disabled?: boolean;
    name?: string;
    usage?: Schemas["TieringUsage"];
  };
  TieringNode: {
    access?: Schemas["BucketAccess"];
    damaged?: Schemas["TieringProblems"];
    failed_uploads?: Schemas["TieringProblems"];
    node_id?: number;
    paused_compaction?: Schemas["TieringProblems"];
    rebuilding?: Schemas["TieringProblems"];
    requests?: Schemas["BucketRequests"];
    restore_key_fingerprint?: string | null;
    usage?: Schemas["TieringUsage"];
  };
  TieringProblem: { cause?: string | null; partition?: number; topic?: string };
  TieringProblems: { count?: Int64; examples?: Array<Schemas["TieringProblem"]> };
  TieringStatus: {
    nodes?: Array<Schemas["TieringNode"]>;
    partitions?: Array<Schemas["TieredPartition"]>;
    points?: Schemas["RestorePointStatus"] | null;
    sweep?: Schemas["SweepStatus"] | null;
    topics?: Array<Schemas["TieredTopic"]>;
    untiered_topics?: Array<string>;
    upload_interval_ms?: Int64;
    url?: string;
    usage?: Schemas["TieringUsage"];
  };
  TieringUsage: {
    lag_bytes?: Int64;
    lag_ms?: Int64;
    local_bytes?: Int64;
    partitions?: Int64;
    remote_bytes?: Int64;
  };
  TopicConfig: { name: string; value?: string | null };
  TopicData: {
    authorized_operations?: Array<string> | null;
    cluster_id: string;
    configs: Schemas["Link"];
    durability: string;
    is_internal: boolean;
    kind: string;
    metadata: Schemas["Metadata"];
    partition_reassignments: Schemas["Link"];
    partitions: Schemas["Link"];
    partitions_count: number;
    replication_factor: number;
    topic_name: string;
  };
  TopicDetails: {
    authorized_operations: Array<string>;
    is_tiered: boolean;
    may_delete: boolean;
    partitions: Array<Schemas["TopicPartitionRow"]>;
    records?: Int64 | null;
    schema_context?: string | null;
    topic: Schemas["TopicSummary"];
    topic_id: string;
    total: number;
    written_by?: Schemas["TopicWriter"] | null;
  };
  TopicHistory: { topics: Array<Schemas["TopicSeries"]>; window: Schemas["HistoryWindow"] };
  TopicLastUse: { known_since_ms: Int64; read_ms?: Int64 | null; written_ms?: Int64 | null };
  TopicPartitionRow: {
    adding: Array<number>;
    end_offset?: Int64 | null;
    error?: string | null;
    health: Schemas["ReplicationHealth"];
    isr: Array<number>;
    leader?: number | null;
    partition: number;
    records?: Int64 | null;
    removing: Array<number>;
    replicas: Array<number>;
    size_bytes?: Int64 | null;
    start_offset?: Int64 | null;
  };
  TopicRestoreState: "copying" | "done" | "failed";
  TopicRestoreStatus: {
    bytes?: Int64;
    copied_bytes?: Int64;
    copied_partitions?: Int64;
    error?: string | null;
    name?: string;
    partitions?: Int64;
    state?: Schemas["TopicRestoreState"];
  };
  TopicSeries: (Schemas["TrafficSeries"]) & ({ name: string });
  TopicSummary: {
    affected_example?: number | null;
    affected_partitions: number;
    health: Schemas["ReplicationHealth"];
    is_compacted?: boolean | null;
    is_internal: boolean;
    is_protected?: boolean | null;
    may_read: boolean;
    name: string;
    partitions: number;
    rates?: Schemas["Rates"] | null;
    reassigning_partitions: number;
    records?: Int64 | null;
    replication_factor: number;
    size_bytes?: Int64 | null;
    unresponsive_broker?: number | null;
  };
  TopicSummaryPage: { may_create: boolean; topics: Array<Schemas["TopicSummary"]>; total: number };
  TopicTrouble: {
    offline: number;
    partitions: number;
    topic: string;
    under_min_isr: number;
    under_replicated: number;
  };
  TopicWriter: "clients" | "brokers" | "schema_registry" | "mirror" | "nobody";
  TrafficSeries: {
    bytes_in: Array<number | null>;
    bytes_out: Array<number | null>;
    partial: Array<boolean>;
    records_in: Array<number | null>;
    records_out: Array<number | null>;
  };
  Transaction: {
    aborted?: boolean | null;
    age_ms?: Int64 | null;
    coordinator: number;
    partitions: Record<string, Array<number>>;
    producer_epoch: number;
    producer_id: Int64;
    state: string;
    timeout_ms: number;
    transactional_id: string;
  };
  TransactionPage: {
    abortable: Array<string>;
    next?: string | null;
    transactions: Array<Schemas["Transaction"]>;
  };
  UnavailableAuditLog: { error: string; node: number };
  UnfinishedCounts: {
    available: number;
    backing_off: number;
    blocked: number;
    dead_lettering: number;
    delayed: number;
    locked: number;
    unread: Int64;
  };
  UnfinishedRecord: {
    blocked_by?: Int64 | null;
    consumer?: string | null;
    decoded?: Schemas["DecodedRecord"] | null;
    delivery_count: number;
    key?: Schemas["Data"] | null;
    locked_for_ms?: Int64 | null;
    offset: Int64;
    partition_id: number;
    record: Schemas["Link"];
    remaining_ms?: Int64 | null;
    state: Schemas["UnfinishedState"];
    timestamp?: string | null;
    topic_name: string;
    value?: Schemas["Data"] | null;
  };
  UnfinishedState: "unread" | "available" | "locked" | "delayed" | "backing_off" | "blocked" | "dead_lettering";
  UnknownLogs: {
    adoptable: boolean;
    brokers: Array<number>;
    bytes: Int64;
    partitions: Array<number>;
    topic?: string | null;
    topic_id: string;
  };
  UnreadRecords: { group: string; records: Int64 };
  UnusableVersion: {
    consequence: string;
    deleted: boolean;
    id: number;
    reason: string;
    subject: string;
    version: number;
  };
  UnusableVersions: { next?: Schemas["SubjectVersion"] | null; versions: Array<Schemas["UnusableVersion"]> };
  UpdateConfigRequestData: { value?: string | null };
  UpdatePartitionCountRequestData: { partitions_count: number };
  UpgradeState: "blocked" | "ready" | "finalized";
  UpgradeStatus: {
    features: Array<Schemas["FeatureStatus"]>;
    outdated_nodes: Array<number>;
    state: Schemas["UpgradeState"];
    topics_to_compact?: Array<string>;
    unreachable_voters: Array<number>;
  };
  User: { mechanisms: Record<string, number>; name: string };
  UserCredentials: {
    is_pair?: boolean;
    name: string;
    scram_sha_256?: Schemas["SaltedKeys"] | null;
    scram_sha_512?: Schemas["SaltedKeys"] | null;
  };
  UserGroupChanges: { add?: Array<string>; remove?: Array<string> };
  UserGroupPage: { groups: Array<Schemas["UserGroupSummary"]>; total: number };
  UserGroupSummary: { acls: number; members: number; name: string };
  UserMemberships: { groups: Array<string>; name: string };
  UserPage: { next?: string | null; users: Array<Schemas["User"]> };
  V2Offset: {
    error?: string | null;
    error_code?: number | null;
    offset?: Int64 | null;
    partition?: number | null;
  };
  V2ProduceRequest: { records: Array<Schemas["V2Record"]> };
  V2ProduceResponse: {
    key_schema_id?: number | null;
    offsets: Array<Schemas["V2Offset"]>;
    value_schema_id?: number | null;
  };
  V2Record: { key?: unknown; partition?: number | null; value?: unknown };
  VerifiedAuditLog: {
    anchored_sequence?: Int64 | null;
    first_sequence?: Int64 | null;
    last_sequence?: Int64 | null;
    node?: number | null;
    problems: Array<string>;
  };
  VoterSummary: { node_id: number; state: string };
  VoterToAdd: { node_id: number; peer_address?: string | null };
  VoterToRemove: { node_id: number };
  WhoAmI: {
    address: string;
    claimed_groups: Array<string>;
    cluster_operations: Array<string>;
    expires_at?: string | null;
    groups: Array<string>;
    login_enabled: boolean;
    method: Schemas["LoginMethod"];
    principal: string;
    stored_groups: Array<string>;
  };
  Why: {
    applied_index: Int64;
    because: Array<Schemas["Reason"]>;
    context?: Array<Schemas["Reason"]>;
    healthy: boolean;
    last_event?: Schemas["EventView"] | null;
    node_id: number;
    subject: string;
    summary: string;
    waiting_for?: string | null;
    what_to_do?: string | null;
  };
  WrittenRecord: {
    cluster_id: string;
    key?: Schemas["ProduceResponseData"] | null;
    offset: Int64;
    partition_id: number;
    timestamp: string;
    topic_name: string;
    value?: Schemas["ProduceResponseData"] | null;
  };
}
