//! The error catalogue: one entry per fault, grouped by subject.

use super::Entry;
use super::declare::faults;
use super::findings::around_findings;
use crate::error::Code;

around_findings! {{
    "Apps" {
        /// The app does not exist.
        AppNotFound = "app_not_found", NotFound,
            "The name is mistyped, the app was deleted, or it is in another cluster.",
            ["`slipway apps` lists the apps; `slipway create NAME` creates one"];
        /// No app was specified.
        AppNotNamed = "app_not_named", Validation,
            "Commands take the app from --app, then from SLIPWAY_APP, then from the git remote of the current directory.",
            ["pass --app NAME, or change to the app's repository; `slipway apps` lists the apps",
             "`slipway remote NAME` adds the git remote to a repository"];
        /// The name is already in use.
        NameTaken = "name_taken", ObjectExists,
            "Another app has this name, or the app's service name would collide with an existing one.",
            ["choose another name, or omit it to generate one; `slipway apps` lists the apps"];
        /// The name is invalid.
        NameInvalid = "name_invalid", Validation,
            "Names appear in URLs, so they must start with a letter and contain only lower-case letters, digits and single dashes.",
            ["use a name such as my-shop-2"];
        /// The operation is not allowed on a system app.
        PartOfPlatform = "part_of_platform", Forbidden,
            "Removing this app, or running a second job of a singleton, would make deployments and repairs impossible.",
            ["`slipway kill --app NAME JOB` replaces one of its jobs",
             "`slipway host stop --purge` removes the whole platform"];
        /// The config variable does not exist.
        VariableNotFound = "variable_not_found", NotFound,
            "The name is mistyped (names are case-sensitive), or an earlier release removed the variable.",
            ["`slipway env` lists the variables"];
        /// The route does not exist.
        RouteNotFound = "route_not_found", NotFound,
            "The route is mistyped or belongs to another app.",
            ["`slipway route list` lists the routes"];
        /// The domain and path are already routed to an app.
        RouteTaken = "route_taken", Conflict,
            "Each combination of domain and path maps to one service. The message names the owner.",
            ["remove that route first, or use another domain or path"];
        /// The SSH key is not registered.
        KeyNotFound = "key_not_found", NotFound,
            "The key was never added, was removed, or has expired.",
            ["`slipway key list` lists the keys; `slipway key add` adds yours"];
        /// The file contains a private key.
        KeyIsPrivate = "key_is_private", Validation,
            "Slipway needs only the public key, which is in the file that ends with .pub.",
            ["use the file that ends with .pub; `ssh-keygen -y -f FILE` prints the public key"];
        /// The task does not exist.
        TaskNotFound = "task_not_found", NotFound,
            "The name is mistyped, or the task was removed.",
            ["`slipway task list` lists the tasks"];
        /// The volume or snapshot does not exist.
        VolumeNotFound = "volume_not_found", NotFound,
            "The name is mistyped, or the volume was deleted or is on another host.",
            ["`slipway volume list` lists the volumes"];
        /// The volume is in use.
        VolumeInUse = "volume_in_use", Conflict,
            "A volume cannot be removed or replaced while a job can write to it.",
            ["first scale its process type to zero: `slipway scale TYPE=0`; `slipway kill JOB` ends a one-off job"];
        /// A volume has lost its directory or its host.
        VolumeMissing = "volume_missing", Conflict,
            "The volume has existed, so its jobs do not start on an empty one. A disk may not be mounted, or the host was removed.",
            ["put its directory back, and its jobs start; or use its standby: `slipway volume failover NAME`; or restore it: `slipway volume restore NAME --from-backup`",
             "`slipway volume decommission NAME` gives its jobs an empty volume"];
        /// The resource does not exist.
        ResourceNotFound = "resource_not_found", NotFound,
            "The name is mistyped, or the resource was removed or belongs to another app.",
            ["`slipway resource` lists the app's resources"];
        /// The provider does not exist.
        ProviderNotFound = "provider_not_found", NotFound,
            "The name is mistyped, or the provider was not registered.",
            ["`slipway provider` lists the providers; `slipway provider add NAME URL` registers one"];
        /// The provider still has resources.
        ProviderInUse = "provider_in_use", Conflict,
            "Its resources could not be deprovisioned without it.",
            ["remove the resources first; --force deletes their records without deprovisioning them"];
        /// The request to the provider failed.
        ProviderFailed = "provider_failed", Unavailable,
            "A provider is a service in this cluster. It is unreachable or rejected the request; the message includes its response.",
            ["check the log of the provider's app: `slipway log --app NAME`"];
        /// The datastore is not ready for this operation.
        DatastoreNotReady = "datastore_not_ready", Conflict,
            "A required member is unreachable or lagging, another operation is in progress, or the datastore is frozen.",
            ["`slipway pg info` shows the state of each member; `redis` and `mysql` have the same command"];
        /// The datastore operation failed.
        DatastoreFailed = "datastore_failed", Unavailable,
            "A restore, upgrade, backup or switchover did not succeed. The existing data is unchanged.",
            ["`slipway pg logs` shows the database's log; `redis` and `mysql` have the same command"];
        /// A database could not be moved in.
        MoveInFailed = "move_in_failed", Conflict,
            "The source cannot be read, has something that the new database cannot hold, or was written to while the app was stopped. The app stays on its old database.",
            ["correct the cause in the message, and run the command again"];
    }
    "Releases and deployments" {
        /// The release does not exist.
        ReleaseNotFound = "release_not_found", NotFound,
            "The release is mistyped, belongs to another app, or was deleted by the retention policy.",
            ["`slipway releases` lists the releases"];
        /// There is no earlier release to roll back to.
        NoReleaseBefore = "no_release_before", NotFound,
            "Only one release of this app has been deployed.",
            ["specify a release: `slipway rollback RELEASE`; `slipway releases` lists the releases"];
        /// The app has nothing to run yet.
        NothingToRun = "nothing_to_run", Conflict,
            "Neither source code nor an image has been deployed since the app was created.",
            ["`git push slipway main` deploys a repository, `slipway deploy IMAGE` an image"];
        /// The process type does not exist in this release.
        ProcessTypeNotFound = "process_type_not_found", NotFound,
            "Each line of the Procfile defines one process type. Without a Procfile, as with an image, the app has `web`.",
            ["`slipway process` lists the process types; `slipway process set TYPE -- ARGS` adds one"];
        /// Another deployment of the app is in progress.
        DeploymentUnderWay = "deployment_under_way", Conflict,
            "An app runs one deployment at a time, so that its current release is unambiguous.",
            ["`slipway deployments show` shows its progress; `slipway deployments cancel` cancels it",
             "pass --queue to wait for it, or --replace to supersede it"];
        /// The deployment does not exist.
        DeploymentNotFound = "deployment_not_found", NotFound,
            "The id is mistyped or too old, or no id was given and no deployment is in progress.",
            ["`slipway deployments` lists the deployments"];
        /// The deployment has already finished.
        DeploymentEnded = "deployment_ended", Conflict,
            "A deployment cannot be cancelled after it has completed or rolled back.",
            ["`slipway rollback` deploys the previous release"];
        /// The deployment timed out.
        DeployTimeout = "deploy_timeout", DeployFailed,
            "The new jobs started too slowly, or no host had capacity for them. The old release is still serving.",
            ["`slipway ps -A` and `slipway log` show the new jobs and their output",
             "`slipway status` shows jobs that are waiting for capacity"];
        /// The deployment was aborted.
        DeployAborted = "deploy_aborted", DeployFailed,
            "An operator cancelled it, the push was interrupted with Ctrl-C, or another deployment replaced it. The old release is still serving.",
            ["push or deploy again to retry"];
        /// The release command failed.
        ReleaseCommandFailed = "release_command_failed", DeployFailed,
            "The command of the process type `release` runs before a release goes live, for example to migrate a database. It exited with an error.",
            ["see its output above, fix the error, and push or deploy again; the current release is unchanged"];
        /// The new release failed to start.
        DeployFailed = "deploy_failed", DeployFailed,
            "The message gives the reason and the job's last output. The old release is still serving.",
            ["`slipway log` shows the output of the new release"];
    }
    "Jobs" {
        /// The job does not exist.
        JobNotFound = "job_not_found", NotFound,
            "The id is mistyped, or the job belongs to another app or ended long ago.",
            ["`slipway ps -A` lists the jobs"];
        /// The id prefix matches more than one job.
        JobAmbiguous = "job_ambiguous", Conflict,
            "A job can be identified by any unique prefix of its id.",
            ["use a longer prefix; `slipway ps` prints unique ones"];
        /// The job has ended.
        JobDown = "job_down", Conflict,
            "Running commands, sending signals and copying files all require a running job.",
            ["`slipway ps` lists the running jobs; `slipway run` runs a command in a new job"];
        /// The job is paused.
        JobPaused = "job_paused", Conflict,
            "The job's processes are frozen, and a command started in it would freeze too.",
            ["`slipway host resume JOB` resumes it"];
        /// The job exited with an error.
        Crashed = "crashed", StartFailed,
            "Its process exited with a non-zero code. Jobs of a formation are restarted with increasing delays.",
            ["`slipway log` shows its last output"];
        /// The command was not found.
        CommandNotFound = "command_not_found", StartFailed,
            "Exit code 127: the program is not in the job's PATH. A job contains its image, or the app and its stack layers, and not the host's files.",
            ["inspect the job: `slipway run -- sh -c 'ls; echo $PATH'`",
             "`slipway process` shows the commands; to replace an image's program: `slipway deploy IMAGE --entrypoint PROGRAM`",
             "shell built-ins, pipes and variables need a shell: sh -c '...'"];
        /// The command cannot be executed.
        CommandNotExecutable = "command_not_executable", StartFailed,
            "Exit code 126: the file exists but is not a program, was built for another architecture, or lacks the execute permission.",
            ["make the file executable and deploy again, or name its interpreter: `slipway run -- sh FILE`",
             "in a repository: `git update-index --chmod=+x FILE`; in a Dockerfile: `COPY --chmod=755`"];
        /// The job was terminated by a signal.
        EndedBySignal = "ended_by_signal", StartFailed,
            "An exit code above 128 is 128 plus the signal number: 134 is SIGABRT, 139 is SIGSEGV. The usual cause is a bug in the program or a native library.",
            ["`slipway log` shows its last output"];
        /// The job was killed.
        Killed = "killed", StartFailed,
            "Exit code 137 below the memory limit: the job received SIGKILL, or did not exit within its grace period after SIGTERM.",
            ["make the app exit promptly on SIGTERM; `slipway why JOB` shows why the job was stopped"];
        /// The job exceeded its memory limit.
        OomKilled = "oom_killed", StartFailed,
            "Exit code 137 at the memory limit: the kernel's out-of-memory killer terminated the job.",
            ["raise the limit: `slipway process set TYPE memory=2G`, or `slipway run --limit memory=2G -- COMMAND`"];
        /// The job exceeded its disk limit.
        ScratchFull = "scratch_full", StartFailed,
            "Writes to a job's root file system, including /tmp, are limited, and are discarded when the job ends.",
            ["raise the limit: `slipway process set TYPE disk=4G`; store persistent data in a volume: `slipway volume attach NAME TYPE PATH`"];
        /// The job failed its health check.
        HealthCheckFailed = "health_check_failed", StartFailed,
            "The job is running but did not pass the check within its start timeout.",
            ["`slipway process list ports` shows the check, and `slipway log` the job's output",
             "for a slow start: `slipway process set TYPE --port PORT --start-timeout 5m`, also before the first deployment",
             "for an image that listens on no port: `slipway deploy IMAGE --worker`"];
        /// A new web job does not answer its first request properly.
        BadResponse = "bad_response", StartFailed,
            "Without a configured health check, a new web job must answer one request. After its redirects, it answered worse than the running release, or only its proxy has started.",
            ["`slipway log` shows the job's output",
             "to deploy it on purpose: `--accept-worse`, or `git push -o accept-worse`",
             "to check another path: `slipway process set TYPE --port PORT --check http:/PATH`; to check only the port: `--check tcp`"];
        /// A job with a volume has not come up in time, and is left running.
        StillStarting = "still_starting", DeployFailed,
            "The job may be loading or recovering its data, and there is no earlier release to return to. It receives requests as soon as it is healthy.",
            ["`slipway log --follow` shows its progress, and `slipway ps` its state",
             "to wait longer: `slipway process set TYPE --port PORT --start-timeout 10m`, or `start_period` in the `healthcheck` of a Compose service"];
        /// The job is listening on the wrong port or address.
        WrongPort = "wrong_port", StartFailed,
            "Requests are sent to the job's network address, on the port in the PORT variable. The job listens on another port, or only on loopback.",
            ["listen on 0.0.0.0 at $PORT; or configure the port: `slipway process set TYPE --port PORT --primary`",
             "to change the port together with the code: `slipway deploy IMAGE --port PORT`, or `slipway deploy . --port PORT`"];
        /// The job was lost with its host.
        HostLost = "host_lost", StartFailed,
            "The host lost power or network connectivity while the job was running. Jobs of a formation are restarted on other hosts; one-off jobs are not.",
            ["`slipway status` shows the hosts. A formation's job is replaced after the host timeout; run a one-off job again"];
        /// The job could not be started.
        StartFailed = "start_failed", StartFailed,
            "The host could not set up the job's container. The message gives the reason.",
            ["`slipway log -i` and `slipway host log` show details"];
        /// A layer of the job's root file system is unavailable.
        LayerFailed = "layer_failed", LayerFailed,
            "The layer could not be downloaded, unpacked or built. For a stack layer, the message names its build log; the usual cause is an unreachable package source.",
            ["fix the cause in the message, and deploy again; `slipway host log` on the job's host shows details",
             "for a stack layer, check that the host can reach Debian's archive, conda-forge and PyPI; docs/stack.md lists the mirror settings",
             "if a stack layer is not found because all hosts that had it are lost, `slipway stack rebase` gives an app new layers, and `slipway pg upgrade`, `slipway redis upgrade` or `slipway mysql upgrade` a datastore"];
        /// A value is encrypted with a key that the host does not have.
        SecretKeyMissing = "secret_key_missing", SecretKeyMissing,
            "Hosts get the cluster's encryption keys from one another, and no reachable host has this key.",
            ["bring unreachable hosts back, restore the keyring (see docs/configuration.md), or set the values again"];
        /// An encrypted value cannot be decrypted.
        SecretDamaged = "secret_damaged", SecretDamaged,
            "The value was modified, or belongs to another app.",
            ["set it again: `slipway env set NAME=-`"];
    }
    "Placement" {
        /// No host can run the job.
        NoCapacity = "no_capacity", NoCapacity,
            "The message counts the hosts by the reason each was ruled out.",
            ["scale down, lower limits, or add a host: `slipway invite`"];
        /// No host has the tags that the job requires.
        NoHostFitsTags = "no_host_fits_tags", NoCapacity,
            "`slipway process set --tag` restricts a process type to hosts with certain tags, and no host that accepts jobs has all of them.",
            ["`slipway host list` shows the tags; `slipway host tags HOST NAME=VALUE` sets one"];
        /// The hosts that are up are reserved for other work.
        HostReserved = "host_reserved", NoCapacity,
            "A host with the tag `reserved-for` takes only the work that it names. Builds and datastores use only the hosts that are reserved for them, and wait while none is up.",
            ["`slipway host list` shows the reservations; `slipway host tags HOST reserved-for=` ends one", "`slipway host tags HOST reserved-fallback=true` lets builds and datastores use other hosts while it is not up"];
        /// The app's own scheduler is down, or chooses no host.
        SchedulerSilent = "scheduler_silent", NoCapacity,
            "`slipway process set --scheduler` leaves the choice of hosts to another app. Running jobs go on, and crashed ones restart where they were. Other new jobs wait for that app.",
            ["`slipway log --app SCHEDULER` shows what it does", "`slipway process hand-back --app SCHEDULER` gives all of its jobs to the built-in scheduler"];
        /// No host has enough unreserved memory.
        NoMemoryLeft = "no_memory_left", NoCapacity,
            "A memory limit that is set explicitly or by a size, and a build's limit, are reserved in full on the job's host, regardless of actual usage. The default limit reserves nothing.",
            ["`slipway host list` shows the reserved memory; lower limits (`slipway process list limits`), scale down, or add a host"];
        /// No host has enough unreserved CPU.
        NoCpuLeft = "no_cpu_left", NoCapacity,
            "A CPU limit is reserved in full on the job's host, regardless of actual usage.",
            ["lower the limit: `slipway process set TYPE cpu=1`; `slipway host list` shows the hosts"];
        /// The port is already in use.
        PortInUse = "port_in_use", NoCapacity,
            "Each port of a host can be used by only one app or other program.",
            ["use another port; `slipway process list ports` shows an app's ports, and `ss -ltnp` the listeners on a host"];
        /// The host with the job's volume cannot run the job.
        VolumeElsewhere = "volume_elsewhere", NoCapacity,
            "A volume is stored on one host, and its jobs must run there. That host is unreachable or full.",
            ["if the host is unreachable, bring it back (see `slipway status`); if it is full, run `slipway volume move NAME`",
             "if it is lost, `slipway volume failover NAME` uses the volume's standby",
             "without a standby, run `slipway volume restore NAME --from-backup`, or `slipway volume decommission NAME` for an empty volume"];
        /// No host is accepting jobs.
        NoHostOpen = "no_host_open", NoCapacity,
            "All hosts are unreachable or draining.",
            ["`slipway status` shows the hosts; `slipway host undrain HOST` lets one accept jobs again"];
    }
    "Images" {
        /// The image does not exist.
        ImageNotFound = "image_not_found", NotFound,
            "The name or tag is mistyped, or the image is in another registry. A name without a registry refers to Docker Hub, unless it looks local.",
            ["check the name and tag; `slipway image list` lists the images in the cluster"];
        /// The registry requires authentication.
        RegistryUnauthorized = "registry_unauthorized", Unauthorized,
            "The image is private or does not exist; many registries return the same error for both.",
            ["check the name; for a private image, use `slipway registry login`, `docker login`, or --username NAME --password-stdin"];
        /// The registry is unreachable.
        RegistryUnreachable = "registry_unreachable", RegistryFailed,
            "Its name is mistyped, it is down, or it can only be reached through a proxy.",
            ["check the name, and set HTTPS_PROXY if you need a proxy; `slipway image import FILE` imports an image without a registry"];
        /// The registry's certificate is not trusted.
        RegistryCertificate = "registry_certificate", RegistryFailed,
            "The certificate is self-signed, or signed by a CA that this machine does not trust.",
            ["pass the certificate or its CA with --ca FILE, or save it as /etc/docker/certs.d/HOST/ca.crt"];
        /// The registry returned an unexpected response.
        RegistryFailed = "registry_failed", RegistryFailed,
            "The server had an internal error, is rate-limiting pulls, or is not a registry.",
            ["wait, then try again; docs/images.md describes rate limits and mirrors"];
        /// The image is corrupt, built for another platform, or has forbidden content.
        ImageInvalid = "image_invalid", ImageInvalid,
            "Layers are validated before they are used. The message names the layer and the problem.",
            ["build the image for this platform; docs/images.md lists the content that is rejected"];
        /// The image is in use by releases or jobs.
        ImageInUse = "image_in_use", Conflict,
            "Removing the image would break a rollback to those releases.",
            ["remove the image after its releases have been deleted, by retention or together with their app"];
    }
    "Pushes and builds" {
        /// The branch or tag is not deployed.
        GitBranchNotDeployed = "git_branch_not_deployed", Validation,
            "Only main or master is deployed. Other branches and tags are not stored.",
            ["push it to main: `git push slipway BRANCH:main`"];
        /// The push is not a valid git pack.
        PushInvalid = "push_invalid", Validation,
            "Every object is checked as by `git fsck --strict`, within memory and time limits. The message includes git's error.",
            ["run `git fsck --strict` in your repository; repair the history, or push a new history without the invalid object"];
        /// The uploaded source archive is invalid.
        ArchiveInvalid = "archive_invalid", Validation,
            "The source must be a complete tar or tar.gz archive of files, directories and links, with relative paths that stay inside it.",
            ["create it with `tar czf ../app.tar.gz .` in the app's directory, or run `slipway deploy .` there"];
        /// The commit refers to content that could not be fetched.
        SourceIncomplete = "source_incomplete", BuildFailed,
            "Submodules are fetched over https, http or git. Git LFS files are not fetched.",
            ["commit the files themselves, or list them in `.slugignore` if the app does not need them"];
        /// Another push to the app is in progress.
        PushUnderWay = "push_under_way", Conflict,
            "An app accepts one push at a time. A push with a broken connection ends within a minute.",
            ["wait for it to finish, then push again"];
        /// No buildpack detected the app's language.
        NoBuildpack = "no_buildpack", NoBuildpack,
            "The source contains none of the files that identify a supported language. The message lists those files.",
            ["add one of those files, or name a buildpack in `.buildpacks` or BUILDPACK_URL"];
        /// The app's buildpack could not be downloaded.
        BuildpackUnavailable = "buildpack_unavailable", BuildFailed,
            "Its URL is mistyped, requires a password, or is unreachable from the host.",
            ["check `.buildpacks` and BUILDPACK_URL: `slipway env get BUILDPACK_URL`"];
        /// The app's buildpack does not support this source.
        DetectFailed = "detect_failed", BuildFailed,
            "The buildpack's detect step did not recognize the app.",
            ["name another buildpack in `.buildpacks`, or none to use automatic detection"];
        /// A build step failed.
        CompileFailed = "compile_failed", BuildFailed,
            "The buildpack exited with an error; see its output above. The old release is still serving.",
            ["fix the error, commit, and push again"];
        /// A Dockerfile cannot be built as it is written.
        DockerfileInvalid = "dockerfile_invalid", BuildFailed,
            "The Dockerfile, its settings, its ignore file or heroku.yml has an error, or uses something that is not supported. \
             The message names the file and the line. The old release is still serving.",
            ["fix that line, commit, and push again"];
        /// A step of a Dockerfile failed.
        StepFailed = "step_failed", BuildFailed,
            "An instruction of the Dockerfile failed; see its output above. The steps before it are cached. \
             The old release is still serving.",
            ["fix the error, commit, and push again"];
        /// The build could not reach the network.
        NoNetwork = "no_network", BuildFailed,
            "A download failed because DNS did not respond or the server was unreachable. The old release is still serving.",
            ["`slipway doctor` on a host tests the network of jobs; push again when it works",
             "`slipway network` shows the ranges that are denied to jobs"];
        /// The build exceeded its time or output limit.
        LimitReached = "limit_reached", BuildFailed,
            "Builds are limited so that a runaway build cannot tie up the host.",
            ["docs/push.md lists the limits; build large parts elsewhere and push the result"];
        /// The build failed.
        BuildFailed = "build_failed", BuildFailed,
            "See the build output above. The old release is still serving.",
            ["fix the error, commit, and push again"];
        /// The Procfile is invalid.
        ProcfileInvalid = "procfile_invalid", Procfile,
            "Each line must be TYPE: COMMAND, where TYPE consists of lower-case letters, digits, - and _.",
            ["fix the line, for example to `web: node server.js`, commit, and push again"];
        /// The app has no process to run, or would lose its `web` process.
        NoWeb = "no_web", Procfile,
            "Neither the Procfile nor a buildpack defines a long-running process, or the push would remove `web` from a running app, or turn its server into a static site.",
            ["add a line to the Procfile: `web: COMMAND`"];
        /// A settings file of the app is invalid.
        SourceInvalid = "source_invalid", BuildFailed,
            "The build fails instead of ignoring an unreadable `app.json`, `.buildpacks` or `.slugignore`.",
            ["fix the file that the message names, commit, and push again"];
        /// The requested language version is not available.
        VersionUnavailable = "version_unavailable", BuildFailed,
            "Slipway never substitutes a version from another release series. The message lists the available versions.",
            ["set an available version in the app's version file, commit, and push again"];
        /// A requested system package or locale is not available.
        PackageUnavailable = "package_unavailable", BuildFailed,
            "Packages come from the stack's release of Debian, where some names differ from Ubuntu's.",
            ["correct the name in `Aptfile`, `SLIPWAY_PACKAGES`, `SLIPWAY_LOCALES` or `composer.json`, and push again"];
        /// The source is too large.
        SourceTooLarge = "source_too_large", OverLimit,
            "Data, media and dependencies in a repository slow down every push and job start.",
            ["keep large files out of the repository; docs/push.md lists the limits"];
        /// The built app is too large.
        SlugTooLarge = "slug_too_large", OverLimit,
            "Slug size is limited because every host must download the slug before running it.",
            ["list files that are not needed at run time in `.slugignore`"];
        /// A size limit was exceeded.
        OverLimit = "over_limit", OverLimit,
            "The message names the limit: for a push, a file, an environment, or the data stored for a service.",
            ["exclude large files with `.slugignore` or `.dockerignore`, or move them to a volume or object storage"];
    }
    "Hosts and the cluster" {
        /// This machine is not connected to a cluster.
        NoCluster = "no_cluster", Unavailable,
            "It has no configuration yet, or --config or SLIPWAY_CONFIG points to another file.",
            ["`slipway cluster add` connects to a cluster on other machines; on a server, `slipway init` or `slipway join` makes it a host"];
        /// The machine does not meet the requirements for a host.
        MachineUnfit = "machine_unfit", Validation,
            "`init` and `join` check the kernel, the memory, the required programs and the architecture before they create anything.",
            ["fix the reported problem, then run the command again"];
        /// The subnet for jobs overlaps a route of this machine.
        SubnetOverlaps = "subnet_overlaps", Conflict,
            "Jobs would get addresses that are already routed elsewhere, such as to a private network or a VPN.",
            ["choose a free range with `slipway init --subnet`; `ip route show table all` lists the ranges in use"];
        /// The host daemon is not running.
        HostNotRunning = "host_not_running", Unavailable,
            "It was stopped, crashed, or has not been started since boot. Jobs keep running without it, unless their volume has a standby.",
            ["`slipway host start` starts it; `slipway doctor` diagnoses startup problems"];
        /// The command requires root.
        NotRoot = "not_root", Forbidden,
            "The platform's sockets and files are accessible only to root.",
            ["try again with sudo"];
        /// A platform service is unavailable.
        Unavailable = "service_unavailable", Unavailable,
            "The service is starting, is being replaced, or runs on an unreachable host.",
            ["`slipway host ps` shows which system job is not up, and why",
             "`slipway status` shows which hosts are reachable"];
        /// The host does not exist.
        HostNotFound = "host_not_found", NotFound,
            "The id is mistyped, or the host was removed.",
            ["`slipway host list` lists the hosts"];
        /// The host is unreachable.
        HostAbsent = "host_absent", Unavailable,
            "It is powered off, its daemon is not running, or the network is down. Its jobs are restarted on other hosts after a few seconds.",
            ["power it on and run `slipway host start` there; to remove it permanently, run `slipway host remove HOST`"];
        /// The host is draining.
        HostDraining = "host_draining", Conflict,
            "An operator drained the host, so it accepts no jobs and its jobs move to other hosts.",
            ["`slipway host undrain HOST` lets it accept jobs again"];
        /// No other host can take over the jobs.
        NoOtherHost = "no_other_host", Conflict,
            "Draining a host moves its jobs to other hosts.",
            ["`slipway invite` adds a host; `slipway host stop` stops all jobs on this one"];
        /// The host is still running jobs.
        HostHasJobs = "host_has_jobs", Conflict,
            "Removing it would drop their in-flight requests.",
            ["`slipway host drain HOST` moves the jobs first; `--force` removes the host and replaces them"];
        /// The host has the only copy of some volumes.
        HostHasVolumes = "host_has_volumes", Conflict,
            "Removing the host would lose their data.",
            ["`slipway host drain HOST` moves them to other hosts; `slipway host remove --force HOST` abandons them, and blocks their jobs"];
        /// This host was removed from its cluster.
        HostRemoved = "host_removed", Forbidden,
            "Other hosts have taken over its jobs. It needs a new invitation to rejoin.",
            ["first copy the volumes that you need from its data directory, since they may be newer than their backups; then `slipway host stop --purge` deletes them, and `slipway join TOKEN@ADDRESS` joins again"];
        /// The host id is already in use.
        HostIdTaken = "host_id_taken", Conflict,
            "Host ids must be unique. Machines cloned from one image often have the same host name.",
            ["choose another id with --host; if the other host is permanently gone, run `slipway host remove HOST` first"];
        /// The invitation is invalid.
        InvitationInvalid = "invitation_invalid", Unauthorized,
            "It was already used, revoked or mistyped, or belongs to another cluster. Each invitation admits one host.",
            ["create another with `slipway invite` on a host of the cluster"];
        /// The invitation has expired.
        InvitationExpired = "invitation_expired", Unauthorized,
            "Invitations are valid for one hour by default.",
            ["create another with `slipway invite --minutes N` on a host of the cluster"];
        /// This machine is already in a cluster.
        InCluster = "in_cluster", Conflict,
            "A host and its data belong to one cluster.",
            ["`slipway host stop --purge` removes it from the cluster and deletes all its data"];
        /// The setting cannot be changed after the cluster is created.
        SettingIsFixed = "setting_is_fixed", Conflict,
            "App names, job addresses and the data on disk depend on it.",
            ["`slipway host stop --purge` deletes all data so that you can start over"];
        /// The data directory contains other data.
        DataDirInUse = "data_dir_in_use", Conflict,
            "Slipway never reuses or deletes data that belongs to another cluster or program.",
            ["choose another directory with --data-dir, or empty this one"];
        /// The store has no quorum.
        StoreNoQuorum = "store_no_quorum", StoreUnavailable,
            "Every change needs a majority of the store's members, and too many are unreachable. Running apps keep serving requests, unless their volume has a standby.",
            ["bring hosts back: `slipway status` shows which are unreachable. If they are lost for good, run `slipway host recover` on a remaining host",
             "meanwhile, `ps`, `log`, `exec`, `cp` and `pg dump` work as root on a host, for the jobs that run there"];
        /// The store is unavailable.
        StoreUnavailable = "store_unavailable", StoreUnavailable,
            "The daemon is not running, or the store is electing a leader, which takes about a second.",
            ["try again; if the error persists, check `slipway status` and `slipway host log`"];
        /// The store's disk is full.
        StoreDiskFull = "store_disk_full", StoreDiskFull,
            "Writes are rejected. Reads and deletes still work, so that you can free space.",
            ["free space on the disk of the data directory; docs/disks.md lists the data that can be deleted"];
        /// The host's disk is full.
        DiskFull = "disk_full", DiskFull,
            "Free space is below the platform's reserve. Running jobs continue, but nothing new starts.",
            ["free or add space on that disk; docs/disks.md lists the data that can be deleted; `slipway volume move NAME` takes a volume and its jobs to another host"];
        /// The backup is damaged or unreadable.
        BackupDamaged = "backup_damaged", Validation,
            "The file was truncated or modified, is not a backup, or uses a newer format. Nothing was restored from it.",
            ["copy the file again or use another backup; `slipway restore --check -f FILE` checks one"];
        /// A backup, a drill or a restore has failed.
        BackupFailed = "backup_failed", Unavailable,
            "The bucket or directory is unreachable or refuses the credentials, the recovery key is wrong, or a disk is full.",
            ["fix the cause in the message; failed backups are retried, and `slipway backups` shows their state",
             "`slipway backups setup URL` changes the destination or its credentials"];
        /// The backups hold more than one history.
        HistoryAmbiguous = "history_ambiguous", Conflict,
            "They were restored before, and both the original and the copy have written backups. Slipway does not guess.",
            ["choose one of the histories that the message lists"];
        /// The cluster already has apps.
        ClusterNotEmpty = "cluster_not_empty", Conflict,
            "A backup is restored only into a cluster without apps, so that it overwrites nothing.",
            ["restore into a new cluster; `slipway export` and `slipway import` move single apps from there"];
    }
    "Access" {
        /// The API requires a token.
        TokenMissing = "token_missing", Unauthorized,
            "Requests over the network must authenticate with a token, sent as a bearer token or as the password.",
            ["create one with `slipway token create NAME` on a host"];
        /// The token is not recognized.
        TokenUnknown = "token_unknown", Unauthorized,
            "It was revoked or its user removed, is mistyped, or belongs to another cluster.",
            ["on a host, `slipway token list` lists the tokens, and `slipway token create NAME` creates another"];
        /// The token has expired.
        TokenExpired = "token_expired", Unauthorized,
            "It was created with an expiry time, which has passed.",
            ["create another with `slipway token create NAME` on a host"];
        /// Your access has to be confirmed at the identity provider.
        AccessLapsed = "access_lapsed", Unauthorized,
            "Access that came from an OpenID provider lapses some days after the last sign-in there.",
            ["sign in to the dashboard through the provider; your tokens and keys then work again"];
        /// The app is protected, so a person has to confirm this in a browser.
        ConfirmationRequired = "confirmation_required", Forbidden,
            "No token can destroy the data of a protected app, or obtain the means to do so, by itself.",
            ["open the link in the error, confirm there, and repeat the request", "root on a host needs no confirmation"];
        /// The request would destroy or expose something, and its client has not accepted that.
        ConsentRequired = "consent_required", PreconditionFailed,
            "The command had no terminal at which to ask, or the consequences have changed since it asked. Nothing was changed.",
            ["read the consequences, and repeat the command; --yes accepts them"];
        /// A user's way to sign in needs a look.
        SignInDoubtful = "sign_in_doubtful", Conflict,
            "An account at the identity provider was linked by its e-mail address alone, or the user's passkeys are for another host name.",
            ["`slipway user show NAME` has the details, and `slipway user invite NAME --reset` replaces all ways to sign in"];
        /// The token does not exist.
        TokenNotFound = "token_not_found", NotFound,
            "The name is mistyped, or the token was revoked.",
            ["`slipway token list` lists the tokens"];
        /// Your role does not permit this operation.
        RoleTooSmall = "role_too_small", Forbidden,
            "The roles are app-read, app-preview, app-deploy, app-admin and cluster-admin. Each includes the permissions of those before it.",
            ["request a token with the required role: `slipway token create NAME --role ROLE` on a host; for a push, `slipway key add --role ROLE`"];
        /// Your token or key is restricted to specific apps.
        AppsAreGiven = "apps_are_given", Forbidden,
            "A token or key that is restricted to specific apps cannot create or link other apps.",
            ["ask an administrator to do it, and to issue a token that includes that app"];
        /// No cluster with this name is configured.
        ClusterNotFound = "cluster_not_found", NotFound,
            "Cluster names are local: they are stored in your configuration on this machine.",
            ["`slipway cluster list` lists the clusters"];
        /// The command works only on a host of the cluster.
        HostsOnly = "hosts_only", Forbidden,
            "It reads or changes the machine that it runs on, so it cannot be used with a remote cluster.",
            ["log in to one of the cluster's hosts and run it there"];
    }
} {
    "Router responses" {
        /// No route matches the host name.
        NoSuchApp = "no_such_app", NotFound,
            "HTTP 404. The name is mistyped, or the route has not been added.",
            ["`slipway route list` lists an app's routes; `slipway route add DOMAIN` adds one"];
        /// The app has no job to serve requests.
        NoBackend = "no_backend", Unavailable,
            "HTTP 503. The route exists, but the process type behind it is scaled to zero, or has never been deployed.",
            ["`slipway scale web=1` starts one; `slipway builds` shows whether a build has failed"];
        /// The app is starting.
        AppStarting = "app_starting", Unavailable,
            "HTTP 503. The route's jobs are starting, and none became ready while the request waited.",
            ["wait a few seconds; if the error persists, check `slipway ps` and `slipway log`"];
        /// None of the app's jobs can start.
        AppBlocked = "app_blocked", Unavailable,
            "HTTP 503. No host can run the route's jobs, for example because their volume is on a host that is down.",
            ["`slipway ps` gives the reason"];
        /// The app is starting, and its request queue is full.
        AppStartingCrowded = "app_starting_crowded", Unavailable,
            "HTTP 503. Only a limited number of requests can wait for the first job to come up.",
            ["try again in a few seconds"];
        /// The route is in maintenance mode.
        Maintenance = "maintenance", Unavailable,
            "HTTP 503. The route's policy sets `maintenance`.",
            ["try again later; the app's owner can end maintenance mode with `slipway maintenance off`"];
        /// The app does not admit the client's address.
        AddressRefused = "address_refused", Forbidden,
            "HTTP 403, or a closed TCP connection. The address is denied or not allowed, or the route is a TCP route of an app with a login or a password.",
            ["`slipway route visitors` shows who is admitted", "behind a proxy or a CDN, name it with `slipway route proxies --trust RANGES`"];
        /// A guard of an app does not cover all ways to it.
        GuardIncomplete = "guard_incomplete", Conflict,
            "A route, a preview or a host port admits visitors that the app or another of its routes refuses.",
            ["`slipway route visitors` lists every address with its guard, and sets one guard for all routes"];
        /// The route requires a password.
        PasswordRequired = "password_required", Unauthorized,
            "HTTP 401. The app or its route has a password; `slipway route visitors` shows which.",
            ["send the password by basic authentication, with any user name"];
        /// The route requires a login.
        LoginRequired = "login_required", Unauthorized,
            "HTTP 401. The app or its route has a login, and the request has no valid cookie or token.",
            ["open the address in a browser that accepts cookies, or send a token as `Authorization: Bearer TOKEN`"];
        /// The route's login does not admit the request.
        LoginRefused = "login_refused", Forbidden,
            "HTTP 403. The user or token has no role for the app, or one below its `login_role`, or a page of another site sent the request.",
            ["ask an admin for a role: `slipway route visitors` shows which passes, and `slipway user grant NAME --role ROLE` gives it"];
        /// The client exceeded the route's rate limit.
        RouteRate = "route_rate", RateLimited,
            "HTTP 429. The route's policy sets a `rate` per client address.",
            ["retry after the delay in the `Retry-After` header"];
        /// The route has reached its limit of concurrent requests.
        RouteBusy = "route_busy", Unavailable,
            "HTTP 503. The route's policy sets `concurrency`.",
            ["try again in a few seconds"];
        /// The request body exceeds the route's limit.
        ContentTooLarge = "content_too_large", TooLarge,
            "HTTP 413. The route's policy sets `body_bytes`.",
            ["send a smaller body, or raise the limit"];
        /// The route's circuit breaker is open after repeated failures.
        CircuitOpen = "circuit_open", Unavailable,
            "HTTP 503. The route's policy sets `breaker`. One request per second is let through to test whether the app has recovered.",
            ["`slipway log` shows the app's output"];
        /// The app refused the connection.
        BackendRefused = "backend_refused", Unavailable,
            "HTTP 502. The job is running, but nothing is listening on its port.",
            ["listen on 0.0.0.0 at the port in $PORT, or name its port: `slipway process set web --port PORT --primary`; `slipway log` shows the app's output"];
        /// The app closed the connection without a response.
        BackendClosed = "backend_closed", Unavailable,
            "HTTP 502. The job exited or dropped the request.",
            ["`slipway log` shows the app's output"];
        /// The app's response is not valid HTTP.
        BackendInvalid = "backend_invalid", Unavailable,
            "HTTP 502. The app sent a malformed or ambiguous HTTP response, which was rejected.",
            ["`slipway log --requests` names the cause; fix the app's response"];
        /// The app did not respond in time.
        BackendTimeout = "backend_timeout", Timeout,
            "HTTP 504. The app accepted the connection but did not start a response before the timeout.",
            ["`slipway log` shows the app's output; move long-running work to a task: `slipway task set NAME -- COMMAND`"];
        /// The router has reached its connection limit.
        Overloaded = "overloaded", Unavailable,
            "HTTP 503. Connections share a memory budget. When it is exhausted, the router closes those that are cheapest to lose.",
            ["try again; `slipway process set app memory=1G --app router` raises the budget"];
        /// The request is malformed or exceeds a limit.
        BadRequest = "bad_request", Syntax,
            "HTTP 400 to 505. The error page describes the problem.",
            ["fix the client's request; `slipway log --requests` names the cause"];
        /// The request did not arrive in time.
        RequestTimeout = "request_timeout", Timeout,
            "HTTP 408. The client is too slow or stopped sending.",
            ["try again on a faster connection"];
    }
    "General" {
        /// No object has this name or id.
        NotFound = "not_found", NotFound,
            "The name or id is mistyped, or the object belongs to another app or was deleted.",
            ["check the listing: `slipway apps`, `slipway ps -A`, `slipway releases`, `slipway route list`"];
        /// An object with this name or id already exists.
        ObjectExists = "object_exists", ObjectExists,
            "Names and ids must be unique.",
            ["choose another one, or remove the existing object"];
        /// The request conflicts with the object's state or with a concurrent change.
        Conflict = "conflict", Conflict,
            "The message describes the conflict.",
            ["check the current state (`slipway ps`, `slipway deployments`), then try again"];
        /// The object changed after it was read.
        PreconditionFailed = "precondition_failed", PreconditionFailed,
            "Another client modified the same object first. Its change was not overwritten.",
            ["try again to apply the change to the current state"];
        /// A value is invalid.
        Validation = "validation_error", Validation,
            "The message names the value and the rule.",
            ["correct the value; `slipway help COMMAND` shows examples"];
        /// The request cannot be parsed.
        Syntax = "syntax_error", Syntax,
            "The body is not the expected JSON or stream, or is truncated.",
            ["correct the request; for a push, push again"];
        /// The request body is too large.
        TooLarge = "request_body_too_big", TooLarge,
            "The message names the limit.",
            ["split the data into smaller requests"];
        /// The API endpoint does not exist.
        NoSuchEndpoint = "no_such_endpoint", NoSuchEndpoint,
            "The CLI and the daemon have different versions, or the client requested a path that is not in docs/api.md.",
            ["compare `slipway version` with `slipway host status`; `slipway host restart` restarts the daemon with the installed version"];
        /// The endpoint does not support this HTTP method.
        MethodNotAllowed = "method_not_allowed", MethodNotAllowed,
            "The client used a method that docs/api.md does not list for this path. The router rejects CONNECT and TRACE.",
            ["use the method listed in docs/api.md"];
        /// Authentication failed.
        Unauthorized = "unauthorized", Unauthorized,
            "The key or token is missing or not recognized.",
            ["`slipway key add` registers an SSH key for pushes, `slipway token create NAME` creates a token, and `slipway invite` lets a host join"];
        /// Permission denied.
        Forbidden = "forbidden", Forbidden,
            "The caller lacks the required permission, or the operation is never allowed. The message gives the reason.",
            ["ask someone with the required permission to do it"];
        /// There are too many concurrent requests.
        RateLimited = "ratelimited", RateLimited,
            "Terminals, log streams, uploads and copies are limited so that one user cannot starve the others.",
            ["wait, then try again; close unused terminals and log streams"];
        /// The operation timed out.
        Timeout = "timeout", Timeout,
            "It may still complete. The message explains how to check its progress.",
            ["check its progress (`slipway deployments`, `slipway ps`) before you retry"];
        /// This Flynn feature is not supported.
        NotSupported = "not_supported", NotSupported,
            "Flynn's clients work with Slipway, except for a few features that Slipway provides differently.",
            ["the message names the alternative; docs/flynn.md lists all differences"];
        /// An internal error occurred.
        Internal = "internal_error", Internal,
            "The cause is a bug in Slipway or a failure of the machine.",
            ["`slipway host log` shows details; please report the error"];
        /// The command failed on this machine.
        CommandFailed = "command_failed", Internal,
            "A file, directory, program or the terminal could not be used. The message names it and gives the reason.",
            ["fix the reported problem, then run the command again"];
        /// The error code is unknown to this version.
        Unknown = "unknown_error", Unknown,
            "The error comes from a newer version of Slipway, for example during an upgrade.",
            ["the message is still accurate; a newer `slipway` can explain the code"];
    }
    "Connected repositories" {
        /// The latest commit of the connected branch was not deployed.
        RepositoryDeployFailed = "repository_deploy_failed", DeployFailed,
            "Its build or its deployment failed. The app still runs older code.",
            ["`slipway builds log` has the output; push a fix, or build the commit again with `slipway repo sync --retry`"];
        /// The repository refuses the token or the deploy key.
        RepositoryAccessDenied = "repository_access_denied", Unavailable,
            "The token has expired, was revoked or lacks a permission, or the deploy key was removed.",
            ["store a working token with `slipway repo set --token`, or add the deploy key that `slipway repo` shows"];
        /// The repository or its branch is no longer at the connected address.
        RepositoryMoved = "repository_moved", Unavailable,
            "It was renamed, transferred or deleted. Forges also hide a private repository from a token without access to it.",
            ["`slipway repo connect URL --token` stores a new address, and `slipway repo set --branch NAME` another branch"];
        /// The repository cannot be polled, or statuses cannot be posted.
        RepositoryUnavailable = "repository_unavailable", Unavailable,
            "The server is down or limits the rate, or the app's jobs cannot reach or verify it.",
            ["fix the cause in the message; polls are retried, and `slipway repo sync` polls now"];
        /// The preview of a closed pull request has not ended.
        PreviewStuck = "preview_stuck", Conflict,
            "Its deletion fails, so it keeps its jobs and its data. Other previews and deployments go on.",
            ["fix the cause in the message; the deletion is retried, and `slipway previews end NUMBER` tries now"];
        /// Automatic deployments are paused or held.
        RepositoryHeld = "repository_held", Conflict,
            "A user has paused them, or the branch's code was replaced by a rollback or a manual deployment.",
            ["`slipway repo resume` deploys the latest commit of the branch"];
    }
}}
