"""sample_workbook.py FILE: writes the smallest workbook with a reading, for smoke.sh."""

import sys
import zipfile

SCHEMAS = "http://schemas.openxmlformats.org"
MAIN = f"{SCHEMAS}/spreadsheetml/2006/main"
RELATIONS = f"{SCHEMAS}/officeDocument/2006/relationships"

PARTS = {
    "[Content_Types].xml": f"""<Types xmlns="{SCHEMAS}/package/2006/content-types">
        <Override PartName="/xl/workbook.xml"
            ContentType="application/vnd.openxmlformats-officedocument.spreadsheetml.sheet.main+xml"/></Types>""",
    "xl/workbook.xml": f"""<workbook xmlns="{MAIN}" xmlns:r="{RELATIONS}">
        <sheets><sheet name="a" sheetId="1" r:id="a"/></sheets></workbook>""",
    "xl/_rels/workbook.xml.rels": f"""<Relationships xmlns="{SCHEMAS}/package/2006/relationships">
        <Relationship Id="a" Type="{RELATIONS}/worksheet" Target="worksheets/a.xml"/></Relationships>""",
    "xl/worksheets/a.xml": f"""<worksheet xmlns="{MAIN}">
        <sheetData><row><c><v>1767607200</v></c><c><v>21.5</v></c></row></sheetData></worksheet>""",
}

with zipfile.ZipFile(sys.argv[1], "w", zipfile.ZIP_DEFLATED) as workbook:
    for name, content in PARTS.items():
        workbook.writestr(name, content)
