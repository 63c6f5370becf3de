//! Imitates an application that writes files into a source, and remembers which it has finished.
//!
//! It does nothing that a source could not detect. It overwrites only files that have been sent, and it names files
//! whose times may be equal in the order in which they were finished. Triggers are the exception, since the source
//! recognises them by a pattern.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::Value;
use waybill_checker::Random;
use waybill_checker::folders::{Sender, Version};
use waybill_compat_tests::harness::Harness;
use waybill_compat_tests::share::Mount;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{command, disk};

use super::plan::{Habit, Route};
use super::settings::STALL;
use super::sites::Site;

const DAILY_NAME: &str = "daily.csv";
/// The pause before a command is run again.
const COMMAND_PAUSE: Duration = Duration::from_millis(500);

pub struct Writer<'a> {
    pub route: &'a Route,
    pub versions: Vec<Version>,
    site: &'a Site,
    harness: Harness,
    mount: Mount,
    /// The source's folder, as this writer reaches it.
    folder: PathBuf,
    random: Random,
    files_begun: usize,
}

impl<'a> Writer<'a> {
    pub fn new(route: &'a Route, site: &'a Site, mount: Mount, seed: u64) -> Self {
        let share = if route.writes_at_server { &site.share.server_path } else { &site.share.mount_point };
        let folder = share.join(route.topic).join("out");
        let harness = site.machine().harness().clone();
        Writer { route, versions: Vec::new(), site, harness, mount, folder, random: Random(seed), files_begun: 0 }
    }

    pub fn follow(&mut self, habit: Habit) {
        match habit {
            Habit::Single => self.drop_small_files(1),
            Habit::Burst => self.drop_small_files(8),
            Habit::Stream => self.drop_stream(),
            Habit::Backlog => self.drop_small_files(40),
            Habit::PausedExport => self.export_with_pause(),
            Habit::StalledUpload => self.upload_with_stall(),
            Habit::StalledRsync => self.rsync_with_stall(),
            Habit::Trigger => self.drop_data_and_trigger(),
            Habit::Daily => (0..3).for_each(|_| self.overwrite_daily_file()),
            Habit::DropAgain => self.drop_twice(),
            Habit::SendAndRemove => self.send_and_remove(),
        }
    }

    /// Looks for the originals from this index on, which the partner cannot have yet.
    pub fn note_early_removals(&mut self, first: usize) {
        let folder = self.site.folder(self.route, "out");
        for version in &mut self.versions[first..] {
            version.is_removed_early = !folder.join(&version.name).exists();
        }
    }

    fn drop_small_files(&mut self, count: usize) {
        let files = (0..count).map(|_| self.compose("edi", 2_000)).collect();
        self.drop_files(files);
    }

    fn drop_stream(&mut self) {
        for _ in 0..25 {
            self.drop_small_files(6);
            sleep(COMMAND_PAUSE);
        }
    }

    fn export_with_pause(&mut self) {
        let mut export = self.compose("csv", 20_000);
        let (first, rest) = export.content.split_at(export.content.len() * 2 / 5);
        let mut file = self.create(&export.name, first);
        self.drop_small_files(1);
        sleep(STALL);
        file.write_all(rest).expect("the export can go on");
        export.unseen_pause_bytes = self.is_unseen().then_some(first.len());
        self.versions.push(export);
    }

    /// The file is closed during the stall, as after a broken connection, so only its name protects it.
    fn upload_with_stall(&mut self) {
        let upload = self.compose("xml", 20_000);
        let (first, rest) = upload.content.split_at(upload.content.len() / 2);
        let temporary = self.folder.join(format!("{}.filepart", upload.name));
        fs::write(&temporary, first).unwrap();
        sleep(STALL);

        let resumed = File::options().append(true).open(&temporary).and_then(|mut file| file.write_all(rest));
        if let Err(error) = resumed.and_then(|()| fs::rename(&temporary, self.folder.join(&upload.name))) {
            // The verdict will miss the file.
            println!("{}: {error}", temporary.display());
        }
        self.versions.push(upload);
    }

    fn rsync_with_stall(&mut self) {
        let drawing = self.compose("step", 300_000);
        let original = self.site.folder(self.route, "staged").join(&drawing.name);
        fs::write(&original, &drawing.content).unwrap();

        let mut rsync = Command::new("rsync");
        // SFTP reports no ctime, so a source on sshfs cannot order backdated files.
        if self.mount == Mount::Local {
            File::open(&original).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(1_000_000_000)).unwrap();
            rsync.arg("--times");
        }
        let log = format!("rsync-{}.log", self.route.topic);
        let mut rsync = self.harness.start(&log, rsync.arg("--bwlimit=600").args([&original, &self.folder]));

        let folder = self.site.folder(self.route, "out");
        let has_begun = || disk::files(&folder).iter().any(|path| path.to_string_lossy().contains(&drawing.name));
        eventually("rsync has begun", LIMIT, || (has_begun() || rsync.status().is_some()).then_some(()));
        if rsync.status().is_none() {
            rsync.hang();
            sleep(STALL);
            rsync.wake();
        }
        if !rsync.wait_for_end().success() {
            // The verdict will miss the file.
            print!("{}", rsync.log());
        }
        self.versions.push(drawing);
    }

    /// The data has several chunks, and the trigger's name sorts before its name.
    fn drop_data_and_trigger(&mut self) {
        let data = self.compose("dat", 1_200_000);
        let trigger = Version { name: data.name.replace(".dat", ".ack"), is_trigger: true, ..Version::default() };
        self.drop_files(vec![data, trigger]);
        self.let_file_times_advance();
    }

    fn overwrite_daily_file(&mut self) {
        let daily = Version { name: DAILY_NAME.into(), ..self.compose("csv", 2_000) };
        let size = daily.content.len();
        self.drop_files(vec![daily]);
        if self.route.sender == Sender::Command {
            return;
        }

        self.let_file_times_advance();
        eventually(&format!("{}: {DAILY_NAME} is sent with {size} bytes", self.route.topic), LIMIT, || {
            sleep(COMMAND_PAUSE);
            let listing = self.run("ls", "--json");
            let mut files = listing.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
            files.find(|file| file["name"] == DAILY_NAME && file["size"] == size)
        });
    }

    fn drop_twice(&mut self) {
        let file = self.compose("pdf", 2_000);
        let path = self.folder.join(&file.name);
        self.drop_files(vec![file.clone()]);
        eventually(&format!("the source takes {} away", path.display()), LIMIT, || (!path.exists()).then_some(()));
        self.drop_files(vec![file]);
    }

    fn send_and_remove(&mut self) {
        let file = self.compose("pdf", 100_000);
        self.create(&file.name, &file.content);
        self.run("send", &format!("{} --wait", self.folder.join(&file.name).display()));
        self.run("rm", &file.name);
        self.versions.push(file);
    }

    /// The next file, which is up to half as large again. Its name, its size and each of its rows are unique on the
    /// route.
    fn compose(&mut self, extension: &str, bytes_min: usize) -> Version {
        self.files_begun += 1;
        let name = format!("{:03}.{extension}", self.files_begun);
        let size = bytes_min + self.random.below(bytes_min / 400) * 200 + self.files_begun;
        let mut content = Vec::new();
        while content.len() < size {
            writeln!(content, "{};{name};{:x}", self.route.topic, self.random.below(usize::MAX)).unwrap();
        }
        content.truncate(size);
        Version { name, content, ..Version::default() }
    }

    fn drop_files(&mut self, files: Vec<Version>) {
        for file in &files {
            self.create(&file.name, &file.content);
        }
        if self.route.sender == Sender::Command {
            let paths: Vec<_> = files.iter().map(|file| self.folder.join(&file.name).display().to_string()).collect();
            self.run("send", &paths.join(" "));
        }
        self.versions.extend(files);
    }

    /// Writes a file in place, or renames it into place. An unseen writer always renames, so that it pauses only where
    /// it means to.
    fn create(&mut self, name: &str, content: &[u8]) -> File {
        let path = self.folder.join(name);
        let renames = self.is_unseen() || self.random.below(2) == 0;
        let first_path = if renames { self.folder.with_file_name("staged").join(name) } else { path.clone() };
        let mut file = File::create(&first_path).unwrap();
        file.write_all(content).unwrap();
        if renames {
            fs::rename(first_path, path).unwrap();
        }
        file
    }

    fn is_unseen(&self) -> bool {
        self.route.writes_at_server && self.mount == Mount::Sshfs
    }

    fn let_file_times_advance(&self) {
        sleep(Duration::from_millis(match self.mount {
            Mount::Local => 20,
            Mount::Sshfs => 1020,
        }));
    }

    /// Runs `waybill file` on the topic until it succeeds, as a job does while its node may be down.
    fn run(&self, verb: &str, arguments: &str) -> String {
        let words = format!("file {verb} {} {arguments}", self.route.topic);
        let mut command = self.site.machine().command(&words);
        eventually(&words, LIMIT, || {
            let finished = command::run(&mut command, b"", LIMIT);
            if !finished.status.success() {
                println!("{words}: {}", finished.stderr.trim());
                sleep(COMMAND_PAUSE);
            }
            finished.status.success().then(|| finished.text())
        })
    }
}
