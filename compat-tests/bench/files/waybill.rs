//! This module runs four organisations, with a source at acme and a sink at globex for each ordering.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{create_topic, produce, read_all, text};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::{self, eventually};

use super::{LIMIT, run, timed};

/// Each is also the name of its topic.
const ORDERINGS: [&str; 2] = ["owner", "network"];
const MANIFEST_BYTES: usize = 1024;

pub struct Waybill<'a> {
    organisations: &'a Organisations,
    pub nodes: Vec<Process>,
}

impl<'a> Waybill<'a> {
    /// Returns when a first file has gone each way.
    pub fn start(organisations: &'a Organisations) -> Self {
        let mut this = Waybill { organisations, nodes: organisations.start() };
        for topic in ORDERINGS {
            let settings = [("waybill.content", "files"), ("waybill.ordering", topic)];
            create_topic(&organisations.kafka("acme"), topic, 1, &settings).expect("a new topic");
            let [source, sink] = this.folders(topic);
            [&source, &sink].into_iter().try_for_each(fs::create_dir).expect("directories of ours");
            fs::write(source.join("first"), "first").expect("a file of ours");
            organisations
                .configure("acme", &format!("[[source]]\ntopic = '{topic}'\npath = {source:?}\nsettle.ms = 100"));
            organisations.configure("globex", &format!("[[sink]]\ntopic = 'acme.{topic}'\npath = {sink:?}"));
        }
        organisations.kill_and_restart(&mut this.nodes, &["acme", "globex"]);
        for topic in ORDERINGS {
            eventually("a first file arrives", wait::LIMIT, || this.folders(topic)[1].join("first").metadata().ok());
        }
        this
    }

    /// The seconds from a folder's appearance in the source until the sink has all its files.
    pub fn carry(&self, ordering: &str, folder: &Path, round: usize) -> f64 {
        let [sent, copy] = self.folders(ordering).map(|it| it.join(round.to_string()));
        let staged = folder.with_extension("new");
        run(Command::new("cp").arg("-r").args([folder, &staged]));
        let names: Vec<_> = fs::read_dir(folder).expect("a folder").flatten().map(|file| file.file_name()).collect();
        timed(folder, &copy, || {
            fs::rename(staged, sent).expect("a directory of ours");
            names.iter().for_each(|name| _ = eventually("a file arrives", LIMIT, || copy.join(name).metadata().ok()));
        })
    }

    /// The floor for small files: the seconds in which as many batches of their sizes get from a producer to a
    /// consumer.
    pub fn carry_batches(&self, files: usize, size_bytes: usize, round: usize) -> f64 {
        let [acme, globex] = ["acme", "globex"].map(|it| self.organisations.kafka(it));
        let topic = format!("records-{round}");
        create_topic(&acme, &topic, 1, &[("waybill.ordering", "owner")]).expect("a new topic");
        produce(&acme, &topic, &[], &[text("first")]);
        read_all(&globex, &topic, &[0], 1);
        let sizes = std::iter::repeat_n([size_bytes, MANIFEST_BYTES], files).flatten();
        let records = Vec::from_iter(sizes.map(|size| text(&"x".repeat(size))));
        let started = Instant::now();
        std::thread::scope(|scope| {
            scope.spawn(|| produce(&acme, &topic, &[("batch.num.messages", "1")], &records));
            read_all(&globex, &topic, &[0], 1 + records.len());
        });
        started.elapsed().as_secs_f64()
    }

    fn folders(&self, topic: &str) -> [PathBuf; 2] {
        ["source", "sink"].map(|end| self.organisations.path().join(format!("{end}-{topic}")))
    }
}
