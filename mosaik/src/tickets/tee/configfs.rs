//! Evidence from the Linux kernel: its configfs-tsm interface, which is the same for all platforms.
//!
//! A request is a directory. Writing 64 bytes to `inblob` and reading `outblob` makes the report. The
//! kernel reports a refused or changed request only by `generation`, which counts the writes.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    thread,
    time::{Duration, Instant},
};

use super::{Evidence, EvidenceError, EvidenceSource, Platform};
use crate::{id::UniqueId, util::sync::Mutex};

/// The directory of the interface.
const ROOT: &str = "/sys/kernel/config/tsm/report";
/// The largest file that is read, in bytes; the kernel's own limit is half of it.
/// A larger one fails with `EvidenceError::Io`.
const MAX_FILE: usize = 64 * 1024;
/// The time for which a request to a busy machine is repeated.
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(50);
/// The kernel's response to a request where no guest driver is loaded: `ENXIO`.
const NO_PROVIDER: i32 = 6;

/// The four things that are done with the kernel's files. Tests have a kernel of their own behind it.
pub trait ReportFiles: Send + Sync + 'static {
    /// Begins a request: makes its directory, in which the kernel puts the files.
    fn create(&self, request: &Path) -> io::Result<()>;
    /// Writes a file in one piece.
    fn write(&self, file: &Path, content: &[u8]) -> io::Result<()>;
    /// Reads a file that is not longer than `limit` bytes.
    fn read(&self, file: &Path, limit: usize) -> io::Result<Vec<u8>>;
    /// Ends a request.
    fn remove(&self, request: &Path) -> io::Result<()>;
}

/// The kernel's own files.
struct KernelFiles;

impl ReportFiles for KernelFiles {
    fn create(&self, request: &Path) -> io::Result<()> {
        fs::create_dir(request)
    }

    fn write(&self, file: &Path, content: &[u8]) -> io::Result<()> {
        fs::write(file, content)
    }

    fn read(&self, file: &Path, limit: usize) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        File::open(file)?.take(limit as u64 + 1).read_to_end(&mut content)?;
        if content.len() > limit { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(content) }
    }

    fn remove(&self, request: &Path) -> io::Result<()> {
        fs::remove_dir(request)
    }
}

/// Evidence by the kernel's configfs-tsm interface (Linux 6.7 and later).
///
/// On older kernels, enable the feature `tdx-attest` to get TDX evidence from Intel's `libtdx_attest`.
/// Building with this feature needs that C library and libclang.
///
/// # Running without root
/// Set `AmbientCapabilities=CAP_DAC_OVERRIDE` in the systemd unit, but beware that this capability bypasses
/// every file's permissions. Running `chown` or `chmod` on `/sys/kernel/config/tsm/report` is not enough,
/// because the kernel keeps creating root-only files there. This advice is untested.
#[derive(Clone, derive_more::Debug)]
pub struct ConfigFs {
    root: PathBuf,
    #[debug(skip)]
    files: Arc<dyn ReportFiles>,
    /// The kernel makes one report at a time.
    #[debug(skip)]
    one: Arc<Mutex<()>>,
    #[debug(skip)]
    platform: Arc<OnceLock<Platform>>,
    #[debug(skip)]
    pause: Duration,
}

impl Default for ConfigFs {
    fn default() -> Self {
        Self::at(ROOT)
    }
}

impl ConfigFs {
    /// The interface in another directory.
    #[must_use]
    pub fn at(root: impl Into<PathBuf>) -> Self {
        Self::with_files(root, KernelFiles)
    }

    /// The interface with files that something else than the kernel provides.
    #[must_use]
    pub fn with_files(root: impl Into<PathBuf>, files: impl ReportFiles) -> Self {
        Self {
            root: root.into(),
            files: Arc::new(files),
            one: Arc::default(),
            platform: Arc::default(),
            pause: PAUSE,
        }
    }

    fn begin(&self) -> Result<ReportRequest<'_>, EvidenceError> {
        // Not by process id: containers share the directory and their ids, and a crash leaves its request.
        let name = format!("mosaik-{}", UniqueId::random());
        let path = self.root.join(name);
        self.files.create(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => EvidenceError::Unsupported,
            _ if error.raw_os_error() == Some(NO_PROVIDER) => EvidenceError::Unsupported,
            _ => self.write_error(error),
        })?;
        Ok(ReportRequest { files: &*self.files, path })
    }

    fn write_error(&self, error: io::Error) -> EvidenceError {
        match error.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                EvidenceError::Forbidden { path: self.root.display().to_string() }
            }
            _ => error.into(),
        }
    }

    fn attempt(&self, report_data: &[u8; 64]) -> Result<Evidence, EvidenceError> {
        let request = self.begin()?;
        let platform = request.platform()?;

        let before = request.generation()?;
        request.write("inblob", report_data).map_err(|error| self.write_error(error))?;
        let is_ours = || Ok::<_, EvidenceError>(request.generation()? == before.wrapping_add(1));
        if !is_ours()? {
            return Err(EvidenceError::Refused);
        }

        let report = request.read("outblob")?;
        let certificates = match request.read("auxblob") {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        if !is_ours()? {
            return Err(EvidenceError::Refused);
        }

        Ok(Evidence { platform, report: report.into(), certificates: certificates.into() })
    }
}

impl EvidenceSource for ConfigFs {
    fn platform(&self) -> Result<Platform, EvidenceError> {
        if let Some(platform) = self.platform.get() {
            return Ok(*platform);
        }
        let platform = self.begin()?.platform()?;
        Ok(*self.platform.get_or_init(|| platform))
    }

    fn evidence(&self, report_data: &[u8; 64]) -> Result<Evidence, EvidenceError> {
        let _one = self.one.lock();
        let started = Instant::now();
        loop {
            let error = match self.attempt(report_data) {
                Err(EvidenceError::Io(error)) => error,
                result => return result,
            };
            match error.kind() {
                io::ErrorKind::ResourceBusy | io::ErrorKind::Interrupted
                    if started.elapsed() < BUSY_TIMEOUT =>
                {
                    thread::sleep(self.pause);
                }
                io::ErrorKind::ResourceBusy | io::ErrorKind::TimedOut => {
                    return Err(EvidenceError::TimedOut);
                }
                io::ErrorKind::InvalidInput => return Err(EvidenceError::Refused),
                _ => return Err(error.into()),
            }
        }
    }
}

/// One request; its directory goes when this is dropped.
struct ReportRequest<'a> {
    files: &'a dyn ReportFiles,
    path: PathBuf,
}

impl ReportRequest<'_> {
    fn read(&self, file: &str) -> io::Result<Vec<u8>> {
        self.files.read(&self.path.join(file), MAX_FILE)
    }

    fn write(&self, file: &str, content: &[u8]) -> io::Result<()> {
        self.files.write(&self.path.join(file), content)
    }

    fn text(&self, file: &str) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&self.read(file)?).trim().to_owned())
    }

    fn platform(&self) -> Result<Platform, EvidenceError> {
        let name = self.text("provider")?;
        Platform::of_provider(&name).ok_or(EvidenceError::UnknownProvider(name))
    }

    fn generation(&self) -> Result<u64, EvidenceError> {
        let text = self.text("generation")?;
        text.parse().map_err(|_| EvidenceError::Unusable(format!("its generation is `{text}`")))
    }
}

impl Drop for ReportRequest<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.files.remove(&self.path) {
            tracing::debug!(path = %self.path.display(), %error, "a request for evidence stays");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Plays the kernel for one request at a time.
    #[derive(Clone)]
    struct FakeKernel(Arc<Mutex<KernelState>>);

    struct KernelState {
        provider: &'static str,
        generation: u64,
        /// The amount that each write adds to the generation.
        step: u64,
        input: Vec<u8>,
        certificates: Option<Vec<u8>>,
        /// The operations that fail first, with their errors.
        failures: VecDeque<(&'static str, io::Error)>,
        requests: usize,
    }

    fn fake(provider: &'static str) -> FakeKernel {
        FakeKernel(Arc::new(Mutex::new(KernelState {
            provider,
            generation: 7,
            step: 1,
            input: Vec::new(),
            certificates: None,
            failures: VecDeque::new(),
            requests: 0,
        })))
    }

    impl FakeKernel {
        fn with(self, change: impl FnOnce(&mut KernelState)) -> Self {
            change(&mut self.0.lock());
            self
        }

        fn failing(self, file: &'static str, error: io::Error) -> Self {
            self.with(|state| state.failures.push_back((file, error)))
        }

        fn fail(&self, file: &str) -> io::Result<()> {
            let failures = &mut self.0.lock().failures;
            match failures.front() {
                Some((failing, _)) if *failing == file => Err(failures.pop_front().unwrap().1),
                _ => Ok(()),
            }
        }

        fn source(&self) -> ConfigFs {
            ConfigFs { pause: Duration::ZERO, ..ConfigFs::with_files("/tsm", self.clone()) }
        }
    }

    impl ReportFiles for FakeKernel {
        fn create(&self, _: &Path) -> io::Result<()> {
            self.fail("create")?;
            self.0.lock().requests += 1;
            Ok(())
        }

        fn write(&self, file: &Path, content: &[u8]) -> io::Result<()> {
            assert!(file.ends_with("inblob"));
            self.fail("inblob")?;
            let mut state = self.0.lock();
            state.input = content.to_vec();
            state.generation += state.step;
            Ok(())
        }

        fn read(&self, file: &Path, _: usize) -> io::Result<Vec<u8>> {
            let name = file.file_name().unwrap().to_str().unwrap();
            self.fail(name)?;
            let state = self.0.lock();
            match name {
                "provider" => Ok(format!("{}\n", state.provider).into()),
                "generation" => Ok(format!("{}\n", state.generation).into()),
                "outblob" => Ok(state.input.clone()),
                _ => state.certificates.clone().ok_or_else(|| io::ErrorKind::NotFound.into()),
            }
        }

        fn remove(&self, _: &Path) -> io::Result<()> {
            self.0.lock().requests -= 1;
            Ok(())
        }
    }

    #[test]
    fn all_platforms_report_through_the_same_files() {
        for platform in Platform::ALL {
            let kernel = fake(platform.provider());
            let kernel = kernel.with(|state| state.certificates = Some(b"table".to_vec()));
            let source = kernel.source();
            assert_eq!(source.platform().unwrap(), platform);
            let evidence = source.evidence(&[5; 64]).unwrap();
            assert_eq!((evidence.platform, &evidence.report[..]), (platform, &[5; 64][..]));
            assert_eq!(&evidence.certificates[..], b"table");
            assert_eq!(kernel.0.lock().requests, 0, "each request is removed");
        }
        assert!(fake("tdx_guest").source().evidence(&[0; 64]).unwrap().certificates.is_empty());
    }

    #[test]
    fn missing_kernel_interface_is_reported() {
        std::assert_matches!(
            ConfigFs::at("/nowhere").evidence(&[0; 64]),
            Err(EvidenceError::Unsupported)
        );
        let no_driver = io::Error::from_raw_os_error(NO_PROVIDER);
        let without_driver = fake("tdx_guest").failing("create", no_driver).source();
        std::assert_matches!(without_driver.platform(), Err(EvidenceError::Unsupported));
        let unknown = fake("other_guest").source().platform();
        std::assert_matches!(unknown, Err(EvidenceError::UnknownProvider(name)) if name == "other_guest");
    }

    #[test]
    fn denied_directory_or_inblob_names_the_capability() {
        for step in ["create", "inblob"] {
            let kernel = fake("tdx_guest").failing(step, io::ErrorKind::PermissionDenied.into());
            let error = kernel.source().evidence(&[0; 64]).unwrap_err().to_string();
            assert!(
                error.contains("/tsm") && error.contains("CAP_DAC_OVERRIDE"),
                "{step}: {error}"
            );
            assert_eq!(kernel.0.lock().requests, 0);
        }
    }

    #[test]
    fn concurrently_changed_request_is_refused() {
        for step in [0, 2] {
            let kernel = fake("sev_guest").with(|state| state.step = step);
            let refused = kernel.source().evidence(&[0; 64]);
            std::assert_matches!(refused, Err(EvidenceError::Refused));
        }
        let invalid = fake("sev_guest").failing("outblob", io::ErrorKind::InvalidInput.into());
        std::assert_matches!(invalid.source().evidence(&[0; 64]), Err(EvidenceError::Refused));
    }

    #[test]
    fn only_a_busy_machine_is_retried() {
        let busy = || io::Error::from(io::ErrorKind::ResourceBusy);
        let kernel = fake("tdx_guest").failing("outblob", busy()).failing("outblob", busy());
        assert!(kernel.source().evidence(&[1; 64]).is_ok());
        let late = fake("tdx_guest").failing("outblob", io::ErrorKind::TimedOut.into());
        std::assert_matches!(late.source().evidence(&[1; 64]), Err(EvidenceError::TimedOut));
        let large = fake("tdx_guest").failing("outblob", io::ErrorKind::FileTooLarge.into());
        std::assert_matches!(large.source().evidence(&[1; 64]), Err(EvidenceError::Io(_)));
    }
}
