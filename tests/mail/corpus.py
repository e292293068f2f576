"""Messages of ten languages as today's programs, old ones and devices write them. A seed and a number give the same bytes."""

import base64
import binascii
import email.header
import email.utils
import quopri
import random
import urllib.parse

# Each language with the charsets that have its letters, and sentences.
LANGUAGES = [
    (["us-ascii", "utf-8"], "The boiler is warm again.|Shall we meet on Sunday?|Here are the notes of the meeting."),
    (["iso-8859-1", "iso-8859-15", "utf-8"], "La chaudière est réparée.|À dimanche, près du marché ?|Voilà le reçu de Noël."),
    (["windows-1252", "utf-8"], "Schöne Grüße aus München.|Die Heizung kostet 40 € weniger.|Können wir später üben?"),
    (["iso-8859-1", "utf-8"], "¿Vienes mañana a la reunión?|El niño ya está aquí.|¡Qué frío hace en el salón!"),
    (["iso-8859-2", "windows-1250", "utf-8"], "Dziękuję za wiadomość.|W pokoju jest już ciepło.|Przyjadę w środę do Łodzi."),
    (["koi8-r", "windows-1251", "utf-8"], "В комнате снова тепло.|Встретимся в воскресенье?|Спасибо за письмо."),
    (["iso-8859-7", "utf-8"], "Το δωμάτιο είναι ζεστό.|Ευχαριστώ για το γράμμα.|Τα λέμε την Κυριακή."),
    (["windows-1256", "iso-8859-6", "utf-8"], "الغرفة دافئة الآن.|شكرا على رسالتك.|نلتقي يوم الأحد."),
    (["iso-2022-jp", "shift_jis", "euc-jp", "utf-8"], "部屋が暖かくなりました。|日曜日に会いましょう。|予定表を送ります。"),
    (["gb2312", "gb18030", "utf-8"], "房间又暖和了。|我们星期天见面吧。|谢谢你的来信。"),
]


def crlf(data):
    return data.replace(b"\r\n", b"\n").replace(b"\n", b"\r\n")


class Writer:
    """Each kind of message is a method that returns its own header fields and its body."""

    def __init__(self, seed, number):
        self.random = random.Random(f"{seed}/{number}")
        charsets, sentences = LANGUAGES[number % len(LANGUAGES)]
        self.charset, self.sentences = self.random.choice(charsets), sentences.split("|")
        self.date = email.utils.formatdate()
        self.id = f"<{number}.{seed}@post.example.com>"

    def text(self, between="\n"):
        return between.join(self.random.choices(self.sentences, k=self.random.randint(2, 40))) + "\n"

    def usual(self):
        subject = email.header.Header(self.random.choice(self.sentences), self.charset, header_name="Subject")
        return [f"Subject: {subject.encode()}", f"Date: {self.date}", f"Message-ID: {self.id}", "MIME-Version: 1.0"]

    def part(self, kind="text/plain", text=None, encoding=None):
        encoding = encoding or self.random.choice(["8bit", "quoted-printable", "base64"])
        encode = {"8bit": bytes, "quoted-printable": quopri.encodestring, "base64": base64.encodebytes}[encoding]
        fields = [f"Content-Type: {kind}; charset={self.charset}", f"Content-Transfer-Encoding: {encoding}"]
        return fields, encode((text or self.text()).encode(self.charset))

    def file(self, kind, name, start, most):
        fields = [f"Content-Type: {kind}", f"Content-Disposition: attachment; {name}", "Content-Transfer-Encoding: base64"]
        return fields, base64.encodebytes(start + self.random.randbytes(self.random.randint(100, most)))

    def multipart(self, kind, *parts):
        boundary = f"----=_Part_{self.random.getrandbits(48)}"
        body = b"".join(f"\n--{boundary}\n".encode() + joined(*part) for part in parts)
        return [f'Content-Type: multipart/{kind};\n\tboundary="{boundary}"'], body + f"\n--{boundary}--\n".encode()

    def with_usual(self, content, *more):
        return self.usual() + list(more) + content[0], content[1]

    def plain(self):
        return self.with_usual(self.part())

    def alternative(self):
        text = self.text()
        html = self.part("text/html", f"<html><body><p>{text}</p></body></html>\n")
        return self.with_usual(self.multipart("alternative", self.part(text=text), html))

    def photo(self):
        name = "filename*=utf-8''" + urllib.parse.quote(self.sentences[0] + "jpg")
        return self.with_usual(self.multipart("mixed", self.part(), self.file("image/jpeg", name, b"\xff\xd8\xff", 30_000)))

    def flowed(self):
        text = self.text(" \n") + ".\n..\n.a dot\nFrom here on\n>From there\n\ttab\t\n-- \nPaul\n\n\n"
        return self.with_usual(self.part("text/plain; format=flowed", text, "8bit"))

    def mailing_list(self):
        references = "\n ".join(f"<{self.random.getrandbits(90):x}@post.example.com>" for _ in range(60))
        more = [f"References: {references}", "List-Id: <heat.post.example.com>", "Precedence: list", "X-Empty:"]
        return self.with_usual(self.part(), *more, "Cc: undisclosed-recipients:;", "X-Twice: 1", "X-Twice: 1")

    def forwarded(self):
        inner = (["Content-Type: message/rfc822"], joined(*self.plain()))
        return self.with_usual(self.multipart("mixed", self.part(), inner))

    def invitation(self):
        event = f"BEGIN:VCALENDAR\nMETHOD:REQUEST\nBEGIN:VEVENT\nSUMMARY:{self.sentences[1]}\nEND:VEVENT\nEND:VCALENDAR\n"
        return self.with_usual(self.multipart("alternative", self.part(), self.part("text/calendar", event)))

    def shop(self):
        """A line that is longer than SMTP allows."""
        return self.with_usual(self.part("text/html", f"<html><body>{self.text(' ').strip() * 40}</body></html>\n", "8bit"))

    def only_subject(self):
        return self.usual(), b""

    def scanner(self):
        """No date, no Message-ID, no text."""
        fields, body = self.multipart("mixed", self.file("application/pdf", "filename=SCAN0001.PDF", b"%PDF-1.3\n", 60_000))
        return ["subject:Scan from the office", "Mime-version: 1.0", *fields], body

    def old_client(self):
        """Eight bits in the subject, no MIME, a year of two digits, and a uuencoded file."""
        _, day, month, year, time, _ = self.date.split()
        fields = [b"Subject: " + self.sentences[0].encode(self.charset), f"Date: {day} {month} {year[2:]} {time[:5]} GMT"]
        lines = b"".join(binascii.b2a_uu(self.random.randbytes(45)) for _ in range(20))
        body = self.text().encode(self.charset) + b"\nbegin 644 letter.wps\n" + lines + b"`\nend\n"
        return fields + [f"Message-Id: {self.id}", "X-Priority: 3 (Normal)"], body


KINDS = 4 * [Writer.plain] + 3 * [Writer.alternative] + [
    Writer.photo, Writer.flowed, Writer.mailing_list, Writer.forwarded, Writer.invitation, Writer.shop,
    Writer.only_subject, Writer.scanner, Writer.old_client,
]


def joined(fields, body):
    return b"".join((field if isinstance(field, bytes) else field.encode()) + b"\n" for field in fields) + b"\n" + body


def message(seed, number, sender, recipient):
    """Only its date is today's, which a filter expects. `X-Serial` has the number."""
    writer = Writer(seed, number)
    fields, body = writer.random.choice(KINDS)(writer)
    return crlf(joined([f"From: Paul <{sender}>", f"To: {recipient}", f"X-Serial: {number}", *fields], body))
