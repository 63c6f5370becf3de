//! This module does the least work that is needed to keep and sequence batches. Other nodes are threads, which end when
//! their links close.

use std::fs::File;
use std::hint::black_box;
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, LazyLock, mpsc};
use std::thread;

use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use rustix::fs::{FallocateFlags, fallocate};

/// Payload files grow by as much as Waybill's segments.
const SEGMENT_BYTES: u64 = 64 << 20;
/// What a block takes in a journal.
const BLOCK_BYTES: usize = 1024;

/// Payloads in a file without a name.
pub struct Store {
    pub file: Arc<File>,
    end: u64,
    capacity: u64,
}

impl Store {
    pub fn new() -> io::Result<Self> {
        Ok(Store { file: Arc::new(tempfile::tempfile_in(".")?), end: 0, capacity: 0 })
    }

    /// Appends with one sync.
    pub fn keep(&mut self, batches: &[Bytes]) -> io::Result<()> {
        for batch in batches {
            while self.end + batch.len() as u64 > self.capacity {
                fallocate(&self.file, FallocateFlags::empty(), self.capacity, SEGMENT_BYTES)?;
                self.capacity += SEGMENT_BYTES;
            }
            self.file.write_all_at(batch, self.end)?;
            self.end += batch.len() as u64;
        }
        self.file.sync_data()
    }
}

/// What every node does with a batch that it gets.
pub fn hash(batch: &[u8]) {
    black_box((crc32c::crc32c(batch), digest(&SHA256, batch)));
}

/// Reads a length and that many bytes.
pub fn read_frame(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    from.read_exact(&mut frame).map(|()| frame)
}

/// One end of a connection that costs what TLS does, and protects nothing.
pub struct Link(BufReader<TcpStream>);

static CIPHER: LazyLock<LessSafeKey> =
    LazyLock::new(|| LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &[0; 32]).expect("a key")));

impl Link {
    fn pair() -> io::Result<[Link; 2]> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let ends = [TcpStream::connect(listener.local_addr()?)?, listener.accept()?.0];
        ends.iter().try_for_each(|end| end.set_nodelay(true))?;
        Ok(ends.map(|end| Link(BufReader::new(end))))
    }

    fn send(&mut self, parts: &[impl AsRef<[u8]>]) -> io::Result<()> {
        let length = parts.iter().map(|part| part.as_ref().len()).sum::<usize>() + AES_256_GCM.tag_len();
        let mut frame = Vec::with_capacity(4 + length);
        frame.extend((length as u32).to_be_bytes());
        parts.iter().for_each(|part| frame.extend_from_slice(part.as_ref()));
        let tag =
            CIPHER.seal_in_place_separate_tag(Nonce::assume_unique_for_key([0; 12]), Aad::empty(), &mut frame[4..]);
        frame.extend_from_slice(tag.expect("a short message").as_ref());
        self.0.get_mut().write_all(&frame)
    }

    fn receive(&mut self) -> io::Result<Bytes> {
        let mut frame = read_frame(&mut self.0)?;
        let opened = CIPHER.open_in_place(Nonce::assume_unique_for_key([0; 12]), Aad::empty(), &mut frame);
        let length = opened.expect("what was sent").len();
        Ok(Bytes::from(frame).split_to(length))
    }
}

/// Another node that stores each batch: one of the sender's, or the partner's.
pub struct Copier {
    link: Link,
    synced: mpsc::Receiver<()>,
    /// Groups that were sent and are not known to be synced.
    open: usize,
}

impl Copier {
    /// How many groups may wait for its disk.
    const QUEUE: usize = 4;

    pub fn start() -> io::Result<Self> {
        let [link, mut theirs] = Link::pair()?;
        let mut store = Store::new()?;
        let (hashed, queue) = mpsc::sync_channel(Self::QUEUE);
        let (tell, synced) = mpsc::channel();
        thread::spawn(
            move || while theirs.receive().inspect(|group| hash(group)).is_ok_and(|it| hashed.send(it).is_ok()) {},
        );
        thread::spawn(move || {
            while let Ok(first) = queue.recv() {
                let groups: Vec<_> = [first].into_iter().chain(queue.try_iter()).collect();
                store.keep(&groups).expect("a working disk");
                // The topic may be deleted.
                groups.iter().for_each(|_| _ = tell.send(()));
            }
        });
        Ok(Copier { link, synced, open: 0 })
    }

    pub fn send(&mut self, batches: &[Bytes]) -> io::Result<()> {
        self.open += 1;
        self.link.send(batches)
    }

    /// Waits until it has synced all that was sent.
    pub fn wait(&mut self) {
        self.synced.iter().take(std::mem::take(&mut self.open)).for_each(drop);
    }
}

/// One replica of all partitions. Blocks that are sequenced together share their messages and their sync.
pub struct Replica {
    /// To all others. A backup's first goes to the primary.
    links: Vec<Link>,
    journal: File,
    key: Ed25519KeyPair,
    signature: Vec<u8>,
}

impl Replica {
    /// Starts the backups, and returns the primary.
    pub fn start(count: usize) -> io::Result<Self> {
        let mut replicas: Vec<Replica> = Vec::new();
        for _ in 0..count {
            let key = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("a seed");
            let mut links = Vec::new();
            for earlier in &mut replicas {
                let [ours, theirs] = Link::pair()?;
                links.push(ours);
                earlier.links.push(theirs);
            }
            let signature = key.sign(b"vote").as_ref().to_vec();
            replicas.push(Replica { links, journal: tempfile::tempfile_in(".")?, key, signature });
        }
        for mut backup in replicas.drain(1..) {
            thread::spawn(move || while backup.follow().is_ok() {});
        }
        Ok(replicas.remove(0))
    }

    /// Sequences blocks, of which some get a checkpoint.
    pub fn lead(&mut self, blocks: usize, checkpoints: usize) -> io::Result<()> {
        let votes = self.signed_votes(blocks);
        self.sign(blocks + votes);
        self.tell_all(&[blocks, checkpoints].map(usize::to_be_bytes).concat())?;
        self.hear_from(0)?;
        self.verify(2 * votes);
        self.commit(blocks, checkpoints)
    }

    fn follow(&mut self) -> io::Result<()> {
        let proposal = self.links[0].receive()?;
        let [blocks, checkpoints] = [0, 1].map(|place| usize::from_be_bytes(proposal.as_chunks().0[place]));
        let votes = self.signed_votes(blocks);
        self.verify(blocks + votes);
        self.sign(votes);
        self.tell_all(b"prepare")?;
        self.hear_from(1)?;
        self.verify(votes);
        self.commit(blocks, checkpoints)
    }

    fn commit(&mut self, blocks: usize, checkpoints: usize) -> io::Result<()> {
        // Over the last ones, which is the cheapest sync that there is.
        self.journal.write_all_at(&vec![1; blocks * BLOCK_BYTES], 0)?;
        self.journal.sync_data()?;
        self.tell_all(b"commit")?;
        self.hear_from(0)?;
        self.sign(checkpoints);
        self.verify(checkpoints * self.links.len().saturating_sub(1));
        Ok(())
    }

    /// Replicas of one owner need signatures only on envelopes and checkpoints.
    fn signed_votes(&self, blocks: usize) -> usize {
        if self.links.len() >= 3 { blocks } else { 0 }
    }

    fn tell_all(&mut self, message: &[u8]) -> io::Result<()> {
        self.links.iter_mut().try_for_each(|link| link.send(&[message]))
    }

    fn hear_from(&mut self, first_link: usize) -> io::Result<()> {
        self.links[first_link..].iter_mut().try_for_each(|link| link.receive().map(drop))
    }

    fn sign(&self, count: usize) {
        (0..count).for_each(|_| _ = black_box(self.key.sign(b"vote")));
    }

    fn verify(&self, count: usize) {
        let key = UnparsedPublicKey::new(&ED25519, self.key.public_key());
        (0..count).for_each(|_| key.verify(b"vote", &self.signature).expect("its own signature"));
    }
}
