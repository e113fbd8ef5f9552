//! The limits of this crate, each with its reason.

use std::time::Duration;

use controller_core::limits::KEPT;

/// Attempts at one change under contention. An attempt fails only because another writer succeeded.
pub(crate) const COMMIT_TRIES_MAX: u32 = 50;

/// Events allowed beyond the retention limit before trimming starts, so that trimming is batched.
pub(crate) const EVENTS_SLACK: usize = 200;

/// Events kept in memory for streams: as many as the store usually has, and as many states of jobs. Older ones are read from the store.
pub(crate) const RING_MAX: usize = 4_000;

/// ... and the size of their JSON.
pub(crate) const RING_BYTES_MAX: usize = 4 << 20;

/// The size of one app's large events, and of those of all apps. Older ones keep only their object's id.
pub(crate) const APP_EVENT_BYTES_MAX: usize = 4 << 20;
pub(crate) const EVENT_BYTES_MAX: usize = 32 << 20;

/// The size of the distinct variables, metadata and process types in one app's releases: 50 releases that each replace the largest
/// environment, twice, because trimming waits for that.
pub(crate) const RELEASE_BASES_BYTES_MAX: usize = 40 << 20;

/// The size of the specs of one app's jobs, and of its waiting one-off jobs. Each has a copy of the environment, in the store and in
/// the scheduler. It fits 1,000 jobs with 8 KiB of variables, or 45 with the largest environment.
pub(crate) const JOB_SPECS_BYTES_MAX: usize = 16 << 20;

/// Whether specs may grow from one size to another. Those that an earlier version has let exceed the limit can still be edited.
pub(crate) fn specs_fit(before: usize, after: usize) -> bool {
    after <= JOB_SPECS_BYTES_MAX || (before > JOB_SPECS_BYTES_MAX && after <= before + before / 100)
}

/// Interval between repairs of the indexes when nothing calls for one. They also remove the entries of changed keys.
pub(crate) const REPAIR_EVERY: Duration = Duration::from_secs(24 * 3_600);

/// The leader's lease: another controller takes over after this long without a renewal.
pub(crate) const LEADER_TTL: Duration = Duration::from_secs(5);

/// Messages that wait for the deployer; a full inbox holds the watches back.
pub(crate) const INBOX_MAX: usize = 256;

/// Timeout for a host to start sending its part of a log.
pub(crate) const LOG_WAIT: Duration = Duration::from_secs(10);

/// Time that a failed deployment waits for its job's log tail. The old release already serves again.
pub(crate) const LAST_WORDS_WAIT: Duration = Duration::from_secs(5);

/// The last lines of a failed job's log, from which those for the error of its deployment are chosen.
pub(crate) const LAST_WORDS_LINES: usize = 1_000;

/// Interval between garbage collections.
pub const GARBAGE_EVERY: Duration = Duration::from_secs(600);

/// A slug that nothing refers to is kept this long, so that no push that is under way loses it.
pub(crate) const GARBAGE_GRACE: Duration = Duration::from_secs(24 * 3600);

/// An app's blob store quota. It fits the retained builds and a day of replaced ones, even large ones.
pub(crate) const PUSHED_BYTES_MAX: u64 = 64 << 30;

/// Layers that count against one app, however small they are: each is a row in the store.
pub(crate) const PUSHED_LAYERS_MAX: usize = 2_000;

/// Quota reserved ahead of the bytes of an upload.
pub(crate) const PUSHED_STEP_BYTES: u64 = 16 << 20;

/// Retention of an unused image while disk space is sufficient.
pub(crate) const IMAGE_AGE: Duration = Duration::from_secs(30 * 24 * 3600);

/// The number of newest unused images retained while disk space is sufficient.
pub(crate) const IMAGES_MAX: usize = 20;

/// An image that a build or a job used within this time does not count against [`IMAGES_MAX`].
pub(crate) const IMAGE_IN_USE: Duration = Duration::from_secs(14 * 24 * 3600);

/// Registries of one app or of the cluster, and the size of their settings, which are one row.
pub(crate) const REGISTRIES_MAX: usize = 32;
pub(crate) const REGISTRIES_BYTES_MAX: usize = 128 << 10;

/// Length of a registry's host and path.
pub(crate) const REGISTRY_NAME_BYTES_MAX: usize = 512;

/// Length of a registry's user name or password. Cloud providers use keys of a few kilobytes as passwords.
pub(crate) const REGISTRY_LOGIN_BYTES_MAX: usize = 16 << 10;

/// Minimum retention of an image regardless of disk space: its release may be about to be created.
pub(crate) const IMAGE_GRACE: Duration = Duration::from_secs(3600);

/// Below this percentage of free disk space, unused images are evicted, oldest first.
pub(crate) const IMAGE_ROOM_PERCENT: u64 = 15;

/// How long an attached run waits for a host to take it.
pub(crate) const PLACEMENT_WAIT: Duration = Duration::from_secs(60);

/// The longest placement timeout that a request may set: builds queue behind one another.
pub(crate) const PLACEMENT_WAIT_MAX: Duration = Duration::from_secs(3600);

/// Placement timeout of a release command. It equals that of a build, which it usually follows.
pub(crate) const COMMAND_PLACEMENT_WAIT: Duration = Duration::from_secs(20 * 60);

/// Time that a stopping controller keeps serving open requests and attached terminals, whose programs would end with the connection.
/// New calls go to its successor. Its host allows [`GRACE_MS`] in all.
pub(crate) const LAST_ANSWERS: Duration = Duration::from_millis(GRACE_MS - 5_000);

/// The controller's shutdown grace period in milliseconds: the length of the longest session that it does not interrupt.
pub const GRACE_MS: u64 = 3_600_000;

/// Alert destinations of the cluster, and of one app. One transaction queues an alert for all of them.
pub(crate) const CLUSTER_ALERT_DESTINATIONS_MAX: usize = 10;
pub(crate) const APP_ALERT_DESTINATIONS_MAX: usize = 5;

/// Pending one-off jobs per app. More indicate a client in a loop.
pub(crate) const WAITING_MAX: usize = 1_000;

/// Log sinks of one app, and sinks for all apps. Each reads the logs once more.
pub(crate) const SINKS_PER_APP_MAX: usize = 50;

/// Most lines of a log that are answered at once.
pub(crate) const LOG_LINES_MAX: u64 = 10_000;

/// Decommissioned volumes per app, which are recorded to name their replacements.
pub(crate) const REPLACED_VOLUMES_MAX: usize = 100;

const _: () = assert!(KEPT.events as usize + EVENTS_SLACK < RING_MAX);

/// Timeout for a host to measure its volumes, which visits every file.
pub(crate) const STORAGE_WAIT: Duration = Duration::from_secs(50);

/// Idle timeout of a volume copy: all pending writes must reach the disk before it starts.
pub(crate) const COPY_QUIET_MAX: Duration = Duration::from_secs(600);

/// Volumes of one app that are made by hand.
pub(crate) const VOLUMES_MAX: usize = 200;

/// Snapshots of one volume. Each may take as much of the disk as the volume itself.
pub(crate) const SNAPSHOTS_MAX: usize = 100;

/// Other apps that one may connect to: each costs an entry in the packet filter for every pair of jobs.
pub(crate) const LINKS_MAX: usize = 64;

/// All tags that an app was scaled with: its record is read with every request.
pub(crate) const TAGS_BYTES_MAX: usize = 8 * 1024;

/// Tasks of one app: all of them are written anew with each release.
pub(crate) const TASKS_MAX: usize = 50;

/// Shards in one run of a task.
pub(crate) const TASK_PARTS_MAX: u32 = 100_000;

/// Concurrent shards of a task: each is a request that waits for capacity.
pub(crate) const TASK_PARALLEL_MAX: u32 = 200;

/// Retries of one shard.
pub(crate) const TASK_RETRIES_MAX: u32 = 20;

/// Timeout for a provider to create or delete a resource: a database on three hosts is slow to start.
pub(crate) const PROVIDER_WAIT: Duration = Duration::from_secs(300);

/// The time for which a purge waits for providers to delete its resources. The rest is left to the leader.
pub(crate) const PURGE_WAIT: Duration = Duration::from_secs(20);

/// Largest answer of a provider: an environment and a name.
pub(crate) const PROVIDER_ANSWER_BYTES_MAX: u64 = 512 * 1024;

/// Providers of a cluster.
pub(crate) const PROVIDERS_MAX: usize = 100;

/// Resources of one app.
pub(crate) const RESOURCES_MAX: usize = 50;

/// Largest gRPC request that carries a release or an app: about the size of the largest release before sealing.
pub(crate) const GRPC_CHANGE_BYTES_MAX: usize = 512 * 1024;

/// Largest other gRPC request. Decoded, a message can take fifty times its size.
pub(crate) const GRPC_QUERY_BYTES_MAX: usize = 64 * 1024;

/// Entries of one kind of filter: each is tried on every object, and kept for as long as the stream.
pub(crate) const GRPC_FILTERS_MAX: usize = 1_000;

/// Objects of a page, also when no size is asked for, as in Flynn.
pub(crate) const GRPC_PAGE_MAX: usize = 1_000;

/// A page goes on in another message after so much. With the largest object on top it is below the 4 MiB that clients accept.
pub(crate) const GRPC_REPLY_BYTES: usize = 1 << 20;

/// gRPC calls under way at one socket. Each has a thread, and most connections stay free for the HTTP API.
pub(crate) const GRPC_CALLS_MAX: usize = 256;

/// ... and of the tokens of one app together, or of another token, so that they leave room for others.
pub(crate) const GRPC_CALLS_EACH_MAX: usize = 64;

/// How long `CreateScale` waits for the jobs: what Flynn's clients expect.
pub(crate) const GRPC_SCALE_WAIT: Duration = Duration::from_secs(30);

/// Unexpired tokens of one app, of the roles for all apps, and of the operators.
pub(crate) const TOKENS_MAX: usize = 1_000;

/// The time for which an expired token or key is still listed, and its users are told that it has expired.
pub(crate) const EXPIRED_KEPT: Duration = Duration::from_secs(7 * 24 * 3_600);

/// SSH keys for the apps of one app-admin: enough for a large team, too few to fill the store.
pub(crate) const KEYS_MAX: usize = 500;

/// Longest name of a token.
pub(crate) const TOKEN_NAME_CHARS_MAX: usize = 60;

/// The longest lifetime of a token or key that expires at all.
pub(crate) const TOKEN_LASTS_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Minimum interval between updates of a key's or token's last use.
pub(crate) const USED_EVERY: Duration = Duration::from_secs(300);

/// Minimum interval between audit entries for denied requests.
pub(crate) const REFUSALS_EVERY: Duration = Duration::from_secs(1);

/// Default number of audit entries in a response.
pub(crate) const AUDIT_COUNT: u64 = 100;

/// Entries of the audit log that are kept.
pub(crate) const AUDIT_MAX: usize = 20_000;

/// Entries of the audit log that are older than this go, too.
pub(crate) const AUDIT_AGE: Duration = Duration::from_secs(400 * 24 * 3_600);

/// Ports that are given out to routes for TCP. They are Flynn's, so that firewalls need no change.
pub(crate) const TCP_PORTS: std::ops::RangeInclusive<u16> = 3000..=3500;

/// Routes for TCP that an app's own administrators may give it: one tenant must not take all ports.
pub(crate) const TCP_ROUTES_MAX: usize = 20;

/// Other services that share a route: each is claimed in the route's transaction.
pub(crate) const WEIGHTS_MAX: usize = 10;

/// A policy as JSON, where one byte of a page can become six: it must fit a transaction together with its event.
pub(crate) const POLICY_BYTES_MAX: usize = 128 * 1024;

/// A URL or an email address among the settings of ACME; mail knows no longer one.
pub(crate) const ACME_TEXT_BYTES_MAX: usize = 254;

/// Size of an ACME server's CA certificates: a few, not a system bundle.
pub(crate) const ACME_AUTHORITIES_BYTES_MAX: usize = 32 * 1024;

/// Routes that an app's own administrators may give it: every router holds all routes in memory.
pub(crate) const ROUTES_MAX: usize = 1_000;

/// ... and their policies together, as JSON.
pub(crate) const POLICIES_BYTES_MAX: usize = 1 << 20;

/// ... and those among them with a rate, whose counts take 32 KiB each.
pub(crate) const RATES_MAX: usize = 64;

/// ... and their uploaded certificates with keys and staples: some hundred usual ones.
pub(crate) const CERTIFICATES_BYTES_MAX: usize = 2 << 20;

/// How long garbage is left alone for a restore that has not ended: one that was given up must not fill the disks.
pub(crate) const RESTORE_MS_MAX: u64 = 24 * 3_600_000;

/// Builds of one app that are kept, with their logs.
pub(crate) const BUILDS_MAX: usize = 30;

/// Resource operations of one app that run at a time. Each has a thread.
pub(crate) const OPERATIONS_RUNNING_MAX: usize = 10;

/// Finished resource operations that an app retains, and their maximum age. A client can repeat a request while its record exists.
pub(crate) const OPERATIONS_RETAINED_MAX: usize = 20;
pub(crate) const OPERATION_AGE: Duration = Duration::from_secs(24 * 3_600);

/// The size of a new resource's settings as JSON. They are held in the store until the provider has responded.
pub(crate) const OPERATION_CONFIG_BYTES_MAX: usize = 64 * 1024;

/// Routes, and their bytes, that one transaction switches to maintenance mode. The store accepts 128 writes and 1.5 MiB.
pub(crate) const MAINTENANCE_ROUTES_MAX: usize = 120;
pub(crate) const MAINTENANCE_BYTES_MAX: usize = 1 << 20;

/// Objects of one kind in an import. Each takes a transaction.
pub(crate) const IMPORT_OBJECTS_MAX: usize = 500;

/// The length of a warning's name and of its reason. All warnings of an import are stored in one record.
pub(crate) const IMPORT_WARNING_BYTES_MAX: usize = 300;

/// The interval at which a running import rewrites its record, and the time without that after which it is rolled back.
pub(crate) const IMPORT_HEARTBEAT: Duration = Duration::from_secs(1);
pub(crate) const IMPORT_SILENCE_MAX: Duration = Duration::from_secs(15);

/// The lifetime of a session of the dashboard: one shift on call.
pub(crate) const SESSION_LASTS_MS: u64 = 12 * 3_600_000;

/// The lifetime of a sign-in link: enough to copy it to a browser on another machine.
pub(crate) const LINK_LASTS_MS: u64 = 5 * 60_000;

/// The sessions of one user, and as many links. A further one replaces the oldest.
pub(crate) const SESSIONS_PER_USER_MAX: usize = 20;

/// The sign-ins and links of one user in a minute.
pub(crate) const SIGN_INS_PER_MINUTE_MAX: u32 = 10;

/// The sessions and links of a cluster. Each sign-in reads all of them.
pub(crate) const SESSIONS_MAX: usize = 2_000;

/// The rules of OpenID Connect.
pub(crate) const OIDC_RULES_MAX: usize = 200;

/// The requests to the OpenID provider at one time. Unauthenticated clients can cause them.
pub(crate) const OIDC_REQUESTS_MAX: usize = 16;

/// Time that a deployment or a scaling waits for hosts to report the data that jobs have outside their volumes, before it stops them.
pub(crate) const STRAY_DATA_WAIT: Duration = Duration::from_secs(5);

/// Artifacts that the tokens of one app create, and the size of their records. Each build has a few, and unused ones go within hours.
pub(crate) const ARTIFACTS_MAX: usize = 2_000;
pub(crate) const ARTIFACTS_BYTES_MAX: usize = 16 << 20;

/// The service names that one app has ever claimed.
pub(crate) const SERVICE_NAMES_MAX: usize = 1_000;

/// The entries of one app in the trash, beyond which none of its volumes is added, and it gets no new resource.
pub(crate) const TRASH_MAX: usize = 500;

/// The sessions and links of the users of one app. A further one replaces the oldest.
pub(crate) const SESSIONS_PER_APP_MAX: usize = 200;

/// The tokens, and the keys, of one user or of one token that is no admin's.
pub(crate) const OWNED_CREDENTIALS_MAX: usize = 100;

/// Users, including removed ones. The list of users reads all of them.
pub(crate) const USERS_MAX: usize = 5_000;

/// The roles that admins have given to one user. Each project among them costs a lookup with every request.
pub(crate) const USER_ROLES_MAX: usize = 100;

/// The groups that are stored for a user, besides those that a rule names.
pub(crate) const USER_GROUPS_MAX: usize = 200;

/// The passkeys of one user.
pub(crate) const PASSKEYS_MAX: usize = 10;

/// The time for which an invitation link works. It may wait in a mailbox over a holiday.
pub(crate) const INVITATION_LASTS_MS: u64 = 7 * 24 * 3_600_000;

/// The time for a passkey's challenge, and between the approval of a login and the CLI's request for its token.
pub(crate) const CEREMONY_LASTS_MS: u64 = 10 * 60_000;

/// The default and the highest number of days after which access from an OpenID provider lapses.
pub(crate) const LAPSE_DAYS: u32 = 14;
pub(crate) const LAPSE_DAYS_MAX: u32 = 365;

/// The time within which equal reads of secrets by one caller have one entry in the audit log.
pub(crate) const READS_EVERY: Duration = Duration::from_mins(10);

/// The time for which a request waits for a confirmation, and then the time in which it can be repeated.
pub(crate) const CONFIRMATION_LASTS_MS: u64 = 10 * 60_000;

/// The requests of one credential that wait for a confirmation. A further one replaces the oldest.
pub(crate) const CONFIRMATIONS_MAX: usize = 20;

/// The releases whose values are masked in a log, besides the current one. A value that was replaced may still be valid.
pub(crate) const MASKED_RELEASES: usize = 100;

/// The jobs of a preview of the role `app-preview`: of its process types, of its tasks, and one-off ones, each. A preview starts one
/// job of each process type, and few apps have more types than this.
pub(crate) const RESTRICTED_JOBS_MAX: usize = 8;

/// The timeout for a router's counts of releases. The next survey gets those that this one misses.
pub(crate) const OUTCOMES_WAIT: Duration = Duration::from_millis(1_500);

/// The timeout for a host's request to a job, which itself waits ten seconds.
pub(crate) const PROBE_ANSWER_WAIT: Duration = Duration::from_secs(15);
